//! Reads the manifest that is passed to `plan`, and validates the names in it.

use std::io::Read;
use std::path::Path;

use serde_json::Value;

use super::observe::Place;
use crate::name;
use crate::server::{Error, Server, Target, invalid};

/// Every object of the file.
pub fn read(file: &Path) -> Result<Vec<Value>, Error> {
    let mut text = String::new();
    let outcome = if file.as_os_str() == "-" {
        std::io::stdin().read_to_string(&mut text).map(drop)
    } else {
        std::fs::read_to_string(file).map(|content| text = content)
    };
    let unusable =
        |error: &dyn std::fmt::Display| Error::Usage(format!("{}: {error}", file.display()));
    outcome.map_err(|error| unusable(&error))?;
    // Omit the surrounding lines from the error: they may contain a Secret.
    let documents: Vec<Value> =
        serde_saphyr::from_multiple(&text).map_err(|error| unusable(error.without_snippet()))?;
    let mut objects = Vec::new();
    for mut document in documents {
        match document["items"].take() {
            Value::Array(items) if document["kind"] == "List" => objects.extend(items),
            _ => objects.push(document),
        }
    }
    Ok(objects)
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
            if ends_with(&REFERENCES) && !text.is_empty() && !name::is_valid(text) =>
        {
            Err(Error::Usage(format!(
                "invalid {path}: no object can have this name"
            )))
        }
        _ => Ok(()),
    }
}
