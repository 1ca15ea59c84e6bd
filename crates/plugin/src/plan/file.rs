//! Reads the manifest that is passed to `plan`, and validates the names in it.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use rivven_operator::names;
use serde_json::Value;

use super::observe::Place;
use crate::name;
use crate::server::{Error, Server, Target, invalid};

/// The most that all files may have together. Their objects take many times as much memory.
const MAX_MIB: u64 = 32;

/// Every object in these files and folders.
pub fn read(paths: &[PathBuf]) -> Result<Vec<Value>> {
    // All files are read before any is parsed, so that too much input is refused at once.
    let (mut contents, mut left) = (Vec::new(), MAX_MIB << 20);
    for path in paths {
        for file in files(path).with_context(|| path.display().to_string())? {
            let name = file.display().to_string();
            let bytes = content(&file, &mut left).context(name.clone())?;
            contents.push((name, bytes));
        }
    }
    let mut objects = Vec::new();
    for (name, bytes) in contents {
        objects.extend(parse(&bytes).context(name)?);
    }
    Ok(objects)
}

/// The manifests of a folder, or the path itself.
fn files(path: &Path) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in path.read_dir()? {
        let file = entry?.path();
        let extension = file.extension().and_then(|it| it.to_str());
        if file.is_file() && matches!(extension, Some("yaml" | "yml" | "json")) {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

/// Reads a file, and subtracts its size from the bytes that are `left`.
fn content(file: &Path, left: &mut u64) -> Result<Vec<u8>> {
    let reader: Box<dyn Read> = if file.as_os_str() == "-" {
        Box::new(std::io::stdin())
    } else {
        Box::new(File::open(file)?)
    };
    let mut bytes = Vec::new();
    let size = reader.take(*left + 1).read_to_end(&mut bytes)?;
    *left = left.checked_sub(u64::try_from(size)?).with_context(|| {
        format!("the input is larger than {MAX_MIB} MiB: pass only the files with RivvenClusters")
    })?;
    Ok(bytes)
}

/// Parses as kubectl does: in the encoding of the byte order mark, as a stream of JSON or else as YAML 1.1.
fn parse(bytes: &[u8]) -> Result<Vec<Value>> {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    let json: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(&text)
        .into_iter()
        .collect();
    let options = serde_saphyr::options! {
        // An installation can have thousands of topics in one file. The limits on depth and aliases stay.
        budget: serde_saphyr::budget! {
            max_documents: 100_000,
            max_events: 20_000_000,
            max_nodes: 10_000_000,
        },
        legacy_octal_numbers: true,
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
    };
    let documents = json.or_else(|_| {
        serde_saphyr::from_multiple_with_options(&text, options)
            // Omit the surrounding lines from the error: they may contain a Secret.
            .map_err(|error| anyhow!("{}", error.without_snippet()))
    })?;
    let mut objects = Vec::new();
    for (number, mut document) in (1..).zip(documents) {
        restore_integers(&mut document);
        flatten(document, &mut objects).with_context(|| format!("document {number}"))?;
    }
    Ok(objects)
}

/// Helm writes a large integer as `1.6777216e+07`, which kubectl sends as an integer.
fn restore_integers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(restore_integers),
        Value::Object(fields) => fields.values_mut().for_each(restore_integers),
        Value::Number(number) if number.is_f64() => {
            if let Some(Ok(whole)) = number.as_f64().map(|it| it.to_string().parse::<i64>()) {
                *number = whole.into();
            }
        }
        _ => {}
    }
}

/// Adds an object, or the items of a list of any kind.
fn flatten(mut document: Value, objects: &mut Vec<Value>) -> Result<()> {
    if let Some(Value::Array(items)) = document.get_mut("items") {
        return items.drain(..).try_for_each(|item| flatten(item, objects));
    }
    match document {
        Value::Object(_) => objects.push(document),
        Value::Null => {}
        _ => bail!(
            "expected a Kubernetes object with kind and metadata, not a list, a patch or plain text"
        ),
    }
    Ok(())
}

/// Returns the namespace and name of the file's cluster. Validates them, because no API server has.
pub fn place<'a>(
    server: &'a Server,
    target: &Target,
    changed: &'a Value,
) -> Result<Place<'a>, Error> {
    let name = changed["metadata"]["name"]
        .as_str()
        .ok_or_else(|| Error::Usage("metadata.name is missing".to_owned()))?;
    let own = changed["metadata"]["namespace"]
        .as_str()
        .filter(|own| !own.is_empty());
    if let (Some(own), Some(asked)) = (own, &target.namespace)
        && own != asked
    {
        return Err(Error::Usage(format!(
            "the file is for namespace {own}, and --namespace says {asked}"
        )));
    }
    name::object(name).map_err(|why| invalid("metadata.name", name, &why))?;
    if let Some(own) = own {
        name::label(own).map_err(|why| invalid("metadata.namespace", own, &why))?;
    }
    check_references("spec", &changed["spec"])?;
    Ok(Place {
        namespace: own.unwrap_or(&server.namespace),
        name,
    })
}

/// Validates the names of the objects that a spec refers to, because `plan` may request them.
fn check_references(path: &str, value: &Value) -> Result<(), Error> {
    const REFERENCES: [&str; 4] = ["secretname", "claimname", "storageclassname", "ref.name"];
    const FREE_TEXT: [&str; 3] = ["annotations", "labels", "nodeselector"];
    let ends_with = |ends: &[&str]| ends.iter().any(|end| path.to_lowercase().ends_with(end));
    match value {
        Value::Object(fields) if !ends_with(&FREE_TEXT) => fields
            .iter()
            .try_for_each(|(field, value)| check_references(&format!("{path}.{field}"), value)),
        // The error omits the value, because the user may have written a secret instead of its name.
        Value::String(text)
            if ends_with(&REFERENCES) && !text.is_empty() && !names::is_valid(text) =>
        {
            Err(Error::Usage(format!(
                "invalid {path}: no object can have this name"
            )))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_file_can_have_thousands_of_documents() {
        let file = "name: orders\n---\n".repeat(5_000);
        assert_eq!(parse(file.as_bytes()).unwrap().len(), 5_000);
    }

    #[test]
    fn input_over_the_limit_is_refused_before_any_of_it_is_parsed() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["a.yaml", "b.yaml"] {
            let file = File::create(folder.path().join(name)).unwrap();
            file.set_len((MAX_MIB << 19) + 1).unwrap();
        }
        for (path, named) in [(folder.path(), "b.yaml"), (Path::new("/dev/zero"), "zero")] {
            let error = format!("{:#}", read(&[path.to_owned()]).unwrap_err());
            let expected = format!("{named}: the input is larger than 32 MiB");
            assert!(error.contains(&expected), "{error}");
        }
    }

    #[test]
    fn every_form_that_kubectl_reads_gives_the_same_objects() {
        let yaml = "mode: 0440\r\n---\r\n---\r\nmode: 288\r\n";
        let utf_16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            format!("\u{feff}{yaml}")
                .encode_utf16()
                .flat_map(bytes)
                .collect()
        };
        for file in [
            yaml.as_bytes(),
            b"mode: 2.88e+02\n---\nmode: 288.0",
            &utf_16(u16::to_le_bytes),
            &utf_16(u16::to_be_bytes),
            &[b"# Latin-1: \xe4\n", yaml.as_bytes()].concat(),
            format!("mode: 1\n{yaml}").as_bytes(),
            br#"{"mode": 288} {"mode": 288}"#,
            b"kind: RivvenClusterList\nitems: [{mode: 288}, {items: [{mode: 288}]}]",
        ] {
            assert_eq!(parse(file).unwrap(), vec![json!({ "mode": 288 }); 2]);
        }
    }

    #[test]
    fn a_document_that_is_no_object_is_named_but_not_quoted() {
        for document in ["- op: sesame", "sesame", "7", "items: [sesame]"] {
            let error = parse(format!("kind: A\n---\n{document}").as_bytes()).unwrap_err();
            let error = format!("{error:#}");
            assert!(
                error.starts_with("document 2: ") && !error.contains("sesame"),
                "{error}"
            );
        }
    }

    #[test]
    fn only_the_manifests_of_a_folder_are_read() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("b.yml", "kind: B"),
            ("a.yaml", "kind: A"),
            ("README.md", "text"),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let objects = read(&[folder.path().to_owned()]).unwrap();
        assert_eq!(objects, [json!({ "kind": "A" }), json!({ "kind": "B" })]);
    }
}
