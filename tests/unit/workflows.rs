//! The GitHub workflows never run third-party code with permission to publish.

use serde_json::Value;

const CI: &str = include_str!("../../.github/workflows/ci.yaml");
const PREPARE: &str = include_str!("../../.github/actions/prepare/action.yaml");
const ADVISORIES: &str = include_str!("../../.github/workflows/advisories.yaml");
const PAGES: &str = include_str!("../../.github/workflows/pages.yaml");

#[test]
fn the_job_that_may_publish_builds_nothing_and_signs_the_charts() {
    let workflow: Value = serde_saphyr::from_str(CI).unwrap();
    for (name, job) in workflow["jobs"].as_object().unwrap() {
        assert_eq!(job["permissions"].is_object(), name == "publish", "{name}");
        assert!(job["env"]["GH_TOKEN"].is_null(), "{name}");
    }
    let steps = workflow["jobs"]["publish"]["steps"].to_string();
    assert!(!steps.contains("cargo") && !steps.contains("checkout"));
    assert!(CI.contains(r#"cosign sign --yes "$REGISTRY/charts/$name@"#));
}

#[test]
fn actions_and_the_base_image_are_pinned_by_hash() {
    let lines = [CI, ADVISORIES, PAGES, PREPARE]
        .into_iter()
        .flat_map(str::lines);
    for action in lines.filter(|line| line.contains("uses:") && !line.contains("uses: ./")) {
        let version = action.split_once('@').unwrap().1;
        assert_eq!(
            version.chars().take_while(char::is_ascii_hexdigit).count(),
            40,
            "{action}"
        );
    }
    let mut stages = vec!["scratch", "$BUILDER"];
    for from in include_str!("../../Dockerfile").lines().filter_map(|line| {
        line.strip_prefix("FROM ")
            .or(line.strip_prefix("ARG BUILDER="))
    }) {
        let (image, stage) = from.split_once(" AS ").unwrap_or((from, ""));
        assert!(
            stages.contains(&image) || image.contains("@sha256:"),
            "{image}"
        );
        stages.push(stage);
    }
}

#[test]
fn both_images_get_an_sbom_and_provenance() {
    assert!(CI.contains("cosign attest --yes --type cyclonedx"));
    for image in ["rivven-operator", "rivven-worker"] {
        let digest = format!("subject-digest: ${{{{ steps.images.outputs.{image} }}}}");
        assert!(CI.contains(&digest), "{digest}");
    }
}

#[test]
fn every_release_build_uses_the_same_cargo_auditable() {
    let tools = include_str!("../../xtask/src/tools.rs");
    let (_, rest) = tools.split_once("const CARGO_AUDITABLE").unwrap();
    let version = rest.split('"').nth(1).unwrap();
    for file in [CI, include_str!("../../Dockerfile")] {
        assert!(file.contains(&format!("cargo-auditable --version {version} ")));
        // Without further options, the command makes a debug build, which is not released.
        let mut builds = file.lines().filter(|it| it.contains(" cargo build"));
        assert!(builds.all(|it| it.ends_with(" cargo build --locked")));
    }
}

#[test]
fn advisories_are_checked_on_a_schedule() {
    assert!(ADVISORIES.contains("- cron:") && ADVISORIES.contains("cargo xtask advisories"));
}

#[test]
fn a_release_waits_for_the_verification_which_needs_no_root_and_no_other_job() {
    let workflow: Value = serde_saphyr::from_str(CI).unwrap();
    let job = &workflow["jobs"]["verification"];
    assert!(job["needs"].is_null() && job["if"].is_null());
    let steps = job["steps"].to_string();
    assert!(steps.contains("--test fsm"));
    assert!(!steps.contains("sudo") && !steps.contains("actions/prepare"));
    let awaited = workflow["jobs"]["package"]["needs"].as_array().unwrap();
    assert!(awaited.contains(&"verification".into()));
}
