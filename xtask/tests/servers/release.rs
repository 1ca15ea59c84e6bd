//! Tests the release artifacts. They are packaged with placeholder binaries, to avoid a build.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use rivven_test_support::manual;
use serde_json::Value;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const TARGETS: [&str; 4] = [
    "x86_64-unknown-linux-gnu",
    "aarch64-unknown-linux-gnu",
    "x86_64-apple-darwin",
    "aarch64-apple-darwin",
];

/// The path of a folder that does not exist yet.
fn new(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = fs::remove_dir_all(&folder);
    folder
}

fn printed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let printed = [output.stdout, output.stderr]
        .map(|bytes| String::from_utf8(bytes).unwrap())
        .concat();
    assert!(output.status.success(), "{command:?}: {printed}");
    printed
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// A tool that `cargo xtask` has installed.
fn tool(name: &str) -> Command {
    Command::new(xtask_preflight::cache().unwrap().join("bin").join(name))
}

/// A script that passes the checks of a release.
fn placeholder(name: &str, target: &str) -> String {
    format!(
        "#!/bin/sh\n# .dep-v0\n[ $1 = crd ] || exec echo {name} {VERSION} for {target}\n\
         for file in '{}'/deploy/crds/*; do echo ---; cat \"$file\"; done\n",
        root().display()
    )
}

/// Creates a release for these targets from placeholder binaries.
fn release(name: &str, targets: &[&str], permissions: u32) -> (PathBuf, String) {
    let (out, mut command) = prepare(name, targets, permissions, placeholder);
    (out, printed(&mut command))
}

/// Writes the programs, and returns the folder of the release and the command that fills it.
fn prepare(
    name: &str,
    targets: &[&str],
    permissions: u32,
    content: impl Fn(&str, &str) -> String,
) -> (PathBuf, Command) {
    let (programs, out) = (new(&format!("{name}-programs")), new(name));
    for target in targets {
        let folder = programs.join(target);
        fs::create_dir_all(&folder).unwrap();
        for name in [
            "rivven-operator",
            "rivven-backup",
            "rivven-proxy",
            "rivven-wal-trimmer",
            "rivven-worker",
            "kubectl-rivven",
        ] {
            let program = folder.join(name);
            fs::write(&program, content(name, target)).unwrap();
            fs::set_permissions(program, fs::Permissions::from_mode(permissions)).unwrap();
        }
    }
    let site = new(&format!("{name}-site"));
    fs::create_dir_all(site.join("docs")).unwrap();
    fs::write(site.join("docs/index.html"), "").unwrap();
    let mut release = Command::new(env!("CARGO_BIN_EXE_xtask"));
    release
        .args(["release", "--registry", "Registry.example/Team/"])
        .args(["--repository", "https://git.example/team/operator"])
        .arg("--programs")
        .arg(programs)
        .arg("--site")
        .arg(site)
        .arg("--out")
        .arg(&out);
    (out, release)
}

/// A release for all targets. Tests share it, because packaging takes seconds.
static COMPLETE: LazyLock<PathBuf> = LazyLock::new(|| {
    let (out, printed) = release("release-complete", &TARGETS, 0o755);
    assert!(!printed.contains("NOT MADE"), "{printed}");
    out
});

fn content(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    files
        .map(|file| {
            (
                file.file_name().unwrap().to_str().unwrap().to_owned(),
                fs::read(&file).unwrap(),
            )
        })
        .collect()
}

fn listed(archive: &Path) -> String {
    printed(Command::new("tar").arg("-tvf").arg(archive))
}

#[test]
fn a_release_of_the_same_binaries_is_byte_identical() {
    // Use the file permissions that a CI artifact has after upload and download.
    let (second, _) = release("release-2", &TARGETS, 0o600);
    let (first, second) = (content(&COMPLETE), content(&second));
    assert_eq!(
        first.keys().collect::<Vec<_>>(),
        second.keys().collect::<Vec<_>>()
    );
    for (name, content) in &first {
        assert!(*content == second[name], "{name} differs");
    }
}

#[test]
fn the_manual_unpacks_into_one_folder() {
    let name = format!("rivven-manual-{VERSION}");
    let files = listed(&COMPLETE.join(format!("{name}.tar.gz")));
    assert!(
        files.ends_with(&format!(" {name}/docs/index.html\n")),
        "{files}"
    );
}

#[test]
fn every_artifact_exists_and_has_a_checksum() {
    let out = &*COMPLETE;
    let files = content(out);
    let expected = [
        format!("kubectl-rivven-{VERSION}-darwin-amd64.tar.gz"),
        format!("kubectl-rivven-{VERSION}-darwin-arm64.tar.gz"),
        format!("kubectl-rivven-{VERSION}-linux-amd64.tar.gz"),
        format!("kubectl-rivven-{VERSION}-linux-arm64.tar.gz"),
        format!("kubectl-rivven-{VERSION}.cdx.json"),
        format!("rivven-{VERSION}.tgz"),
        format!("rivven-manual-{VERSION}.tar.gz"),
        format!("rivven-backup-{VERSION}.cdx.json"),
        format!("rivven-operator-{VERSION}-image-amd64.tar"),
        format!("rivven-operator-{VERSION}-image-arm64.tar"),
        format!("rivven-operator-{VERSION}.cdx.json"),
        format!("rivven-operator-{VERSION}.tgz"),
        format!("rivven-proxy-{VERSION}.cdx.json"),
        format!("rivven-wal-trimmer-{VERSION}.cdx.json"),
        format!("rivven-worker-{VERSION}-image-amd64.tar"),
        format!("rivven-worker-{VERSION}-image-arm64.tar"),
        format!("rivven-worker-{VERSION}.cdx.json"),
        format!("rivven-operator-{VERSION}-image.cdx.json"),
        format!("rivven-worker-{VERSION}-image.cdx.json"),
    ];
    let others = [
        "SHA256SUMS",
        "krew-rivven.yaml",
        "rivven-crds.yaml",
        "rivven-operator.yaml",
    ]
    .map(str::to_owned);
    let schemas = ["backup", "cluster", "connect", "restore", "topic", "user"]
        .map(|kind| format!("rivven{kind}_v1alpha1.json"));
    let mut expected = [&expected[..], &others, &schemas].concat();
    expected.sort();
    assert_eq!(files.keys().cloned().collect::<Vec<_>>(), expected);

    let checked = printed(
        Command::new("sha256sum")
            .args(["--check", "--strict", "SHA256SUMS"])
            .current_dir(out),
    );
    assert_eq!(checked.lines().count(), files.len() - 1);
    let sums = String::from_utf8(files["SHA256SUMS"].clone()).unwrap();
    let krew = String::from_utf8(files["krew-rivven.yaml"].clone()).unwrap();
    let is_plugin = |line: &&str| line.contains(" kubectl-rivven-") && line.ends_with(".tar.gz");
    for line in sums.lines().filter(is_plugin) {
        let (sum, name) = line.split_once("  ").unwrap();
        assert!(
            krew.contains(&format!("/v{VERSION}/{name}\n      sha256: {sum}\n")),
            "{name} in {krew}"
        );
        let listed = listed(&out.join(name));
        assert!(
            listed.contains("-rwxr-xr-x") && listed.contains(" kubectl-rivven\n"),
            "{listed}"
        );
        assert!(listed.contains(" LICENSE\n"), "{listed}");
    }
}

#[test]
fn an_image_has_the_programs_for_its_architecture_and_the_ca_bundle() {
    let (out, said_of_others) = release("release-arm64", &TARGETS[1..2], 0o755);
    assert_eq!(
        said_of_others.matches("NOT MADE").count(),
        3,
        "{said_of_others}"
    );
    let image = new("image");
    fs::create_dir_all(&image).unwrap();
    let archive = out.join(format!("rivven-operator-{VERSION}-image-arm64.tar"));
    printed(
        Command::new("tar")
            .arg("-xf")
            .arg(archive)
            .current_dir(&image),
    );
    let read = |file: &str| -> Value {
        serde_json::from_slice(&fs::read(image.join(file)).unwrap()).unwrap()
    };
    let blob = |part: &Value| {
        format!(
            "blobs/{}",
            part["digest"].as_str().unwrap().replace(':', "/")
        )
    };

    let manifest = read(&blob(&read("index.json")["manifests"][0]));
    let config = read(&blob(&manifest["config"]));
    assert_eq!(
        (&config["architecture"], &config["config"]["User"]),
        (&"arm64".into(), &"65532:65532".into())
    );
    assert_eq!(config["config"]["Entrypoint"][0], "/rivven-operator");
    let layer = image.join(blob(&manifest["layers"][0]));
    let permissions = |name: &str| {
        let listed = listed(&layer);
        let line = listed.lines().find(|line| line.ends_with(name)).unwrap();
        line.split(' ').next().unwrap().to_owned()
    };
    let content = |name: &str| printed(Command::new("tar").arg("-xzOf").arg(&layer).arg(name));
    for name in [
        "rivven-operator",
        "rivven-backup",
        "rivven-proxy",
        "rivven-wal-trimmer",
        "rivven-worker",
    ] {
        assert_eq!(content(name), placeholder(name, TARGETS[1]));
        assert_eq!(permissions(name), "-rwxr-xr-x");
    }
    // The folder must be world-readable, because the programs do not run as root.
    assert_eq!(permissions(" etc/ssl/certs/"), "drwxr-xr-x");
    assert_eq!(
        permissions("etc/ssl/certs/ca-certificates.crt"),
        "-rw-r--r--"
    );
    let trusted = content("etc/ssl/certs/ca-certificates.crt");
    assert!(trusted.matches("BEGIN CERTIFICATE").count() > 50);

    // Docker's `manifest.json` names the same blobs.
    let docker = &read("manifest.json")[0];
    assert_eq!(docker["Config"], blob(&manifest["config"]));
    assert_eq!(docker["Layers"][0], blob(&manifest["layers"][0]));
    assert_eq!(
        docker["RepoTags"][0],
        format!("registry.example/team/rivven-operator:{VERSION}")
    );
}

#[test]
fn charts_and_manifests_point_to_the_release_registry_and_repository() {
    let out = &*COMPLETE;
    let values = |chart: &str| {
        let archive = out.join(format!("{chart}-{VERSION}.tgz"));
        let file = format!("{chart}/values.yaml");
        printed(Command::new("tar").arg("-xzOf").arg(archive).arg(file))
    };
    let manifests = fs::read_to_string(out.join("rivven-operator.yaml")).unwrap();
    for text in [values("rivven-operator"), values("rivven"), manifests] {
        assert!(text.contains(" registry.example/team/rivven-operator"));
        assert!(!text.contains("localhost/"));
    }
    let runbooks = format!("\"https://git.example/team/operator/blob/v{VERSION}/\"");
    assert!(values("rivven-operator").contains(&runbooks));
}

#[test]
fn the_sbom_of_the_image_has_the_crates_of_all_its_programs() {
    let file = COMPLETE.join(format!("rivven-operator-{VERSION}-image.cdx.json"));
    let sbom = fs::read_to_string(file).unwrap();
    for name in [
        "kube",
        "parquet",
        "rivven-backup",
        "rivven-proxy",
        "rivven-wal-trimmer",
    ] {
        assert!(sbom.contains(&format!("pkg:cargo/{name}@")), "{name}");
    }
}

/// Validates a manifest as the values of a chart, because Helm has a validator of JSON Schema.
fn schema_errors(manifest: &str) -> String {
    let kind = manifest
        .lines()
        .find_map(|line| line.strip_prefix("kind: "));
    let schema = format!("{}_v1alpha1.json", kind.unwrap().to_lowercase());
    let folder = tempfile::tempdir().unwrap();
    let chart = folder.path();
    fs::copy(COMPLETE.join(schema), chart.join("values.schema.json")).unwrap();
    fs::write(chart.join("Chart.yaml"), "name: a\nversion: 0.0.0\n").unwrap();
    fs::write(chart.join("values.yaml"), manifest).unwrap();
    let output = tool("helm").arg("template").arg(chart).output().unwrap();
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn the_schemas_accept_the_samples_and_name_mistakes() {
    for (name, sample) in content(&root().join("deploy/samples")) {
        let documents = str::from_utf8(&sample).unwrap().split("\n---\n");
        for manifest in documents.filter(|it| it.contains("\nkind: Rivven")) {
            assert_eq!(schema_errors(manifest), "", "{name}");
        }
    }
    let errors = |spec| schema_errors(&format!("kind: RivvenCluster\nspec: {spec}"));
    assert_eq!(
        errors("{resources: {limits: {cpu: 1, memory: 1Gi}}, imagePullPolicy: null}"),
        ""
    );
    assert!(errors("{storage: {sise: 1Gi}}").contains("sise"));
    assert!(errors("{replicas: one}").contains("replicas"));
    assert!(errors("{imagePullPolicy: Often}").contains("imagePullPolicy"));
}

#[test]
fn the_overlay_in_the_manual_sets_the_image_of_the_sidecars_too() {
    let page = fs::read_to_string(root().join("docs/start/install.md")).unwrap();
    let mut blocks = manual::blocks(&page, "yaml").into_iter();
    let overlay = blocks.find(|block| block.contains("images:")).unwrap();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("kustomization.yaml"), overlay).unwrap();
    std::os::unix::fs::symlink(root().join("deploy"), folder.path().join("deploy")).unwrap();
    let built = printed(tool("kubectl").arg("kustomize").arg(folder.path()));
    for field in ["image", "value"] {
        let line = format!("{field}: REGISTRY/rivven-operator:{VERSION}\n");
        assert_eq!(built.matches(&line).count(), 1, "{built}");
    }
    assert!(!built.contains("localhost/"), "{built}");
}

mod long {
    use super::*;

    #[test]
    fn a_release_of_unfit_programs_fails() {
        for (right, wrong, error) in [
            (".dep-v0", "", "has no list of its crates"),
            (".dep-v0", ".dep-v0 /lib64/ld-linux", "is not static"),
            (VERSION, "0.0.1", "it is not version"),
            ("echo ---", "echo", "its CRDs differ"),
        ] {
            let (_, mut release) =
                prepare("release-unfit", &TARGETS[..1], 0o755, |name, target| {
                    placeholder(name, target).replace(right, wrong)
                });
            let output = release.output().unwrap();
            let printed = String::from_utf8_lossy(&output.stderr);
            assert!(
                !output.status.success() && printed.contains(error),
                "{printed}"
            );
        }
    }
}

/// Rivven's authors publish different programs under the upstream names that this test searches for.
#[test]
fn no_file_refers_to_our_artifacts_by_an_upstream_rivven_name() {
    let root = root();
    let found = Command::new("grep")
        .args(["-rIlE", "hupe1980/rivven-(operator|worker)"])
        .args(["--exclude-dir=target", "--exclude-dir=.git", "."])
        .current_dir(root)
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
    assert_eq!(found.status.code(), Some(1));
}

#[test]
fn release_refuses_a_non_empty_output_folder_and_leaves_it_unchanged() {
    let out = new("release-into-papers");
    fs::create_dir_all(&out).unwrap();
    fs::write(out.join("mine"), "").unwrap();
    let refused = Command::new(env!("CARGO_BIN_EXE_xtask"))
        .args(["release", "--out"])
        .arg(&out)
        .output()
        .unwrap();
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is not empty"));
    assert_eq!(content(&out).len(), 1);
}

/// The image must be built with the compiler that the tests ran with.
#[test]
fn the_dockerfile_names_the_pinned_compiler() {
    let root = root();
    let read = |name: &str| fs::read_to_string(root.join(name)).unwrap();
    let pinned = read("rust-toolchain.toml");
    let version = pinned
        .lines()
        .find_map(|line| line.strip_prefix("channel = "))
        .unwrap()
        .trim_matches('"');
    assert!(
        read("Dockerfile").contains(&format!("ARG BUILDER=rust:{version}-")),
        "{version}"
    );
}

/// `cargo package` finds a crate's dependencies in the workspace only if they can be published.
#[test]
fn only_the_shipped_crates_can_be_published() {
    let arguments = "metadata --quiet --no-deps --format-version 1".split(' ');
    let metadata = printed(Command::new("cargo").current_dir(root()).args(arguments));
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    for package in metadata["packages"].as_array().unwrap() {
        // Cargo reports `publish = false` as an empty list of registries.
        let registries = package["publish"].as_array();
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let manifest = manifest.strip_prefix(root()).unwrap();
        let is_shipped = ["Cargo.toml", "fsm", "crates"]
            .iter()
            .any(|it| manifest.starts_with(it));
        let can_be_published = !registries.is_some_and(Vec::is_empty);
        assert_eq!(can_be_published, is_shipped, "{}", package["name"]);
    }
}
