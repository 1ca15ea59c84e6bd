//! Keeps Argo CD from deleting a volume claim. A claim has no owner and the label by which Argo CD may track its
//! objects, so Argo CD takes it for one that was removed from Git.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The annotation with Argo CD's options for one object, which are separated by commas.
pub(crate) const KEY: &str = "argocd.argoproj.io/sync-options";

const PROTECTION: [(&str, &str); 2] = [("Prune", "false"), ("Delete", "false")];

/// Adds the protection to the `present` options. One that a person has set keeps its value.
pub(crate) fn protected(present: Option<&String>) -> String {
    let present = present.map_or("", String::as_str);
    let is_set = |name: &str| {
        let mut options = present.split(',').filter_map(|it| it.split_once('='));
        options.any(|(it, _)| it.trim() == name)
    };
    let missing = PROTECTION.iter().filter(|(name, _)| !is_set(name));
    let added = missing.map(|(name, value)| format!("{name}={value}"));
    let kept = (!present.is_empty()).then(|| present.to_owned());
    kept.into_iter().chain(added).collect::<Vec<_>>().join(",")
}

pub(crate) fn protect(metadata: &mut ObjectMeta) {
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(KEY.to_owned(), protected(annotations.get(KEY)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_of_a_person_are_kept() {
        for (present, expected) in [
            ("", "Prune=false,Delete=false"),
            ("Replace=true", "Replace=true,Prune=false,Delete=false"),
            ("Prune=confirm", "Prune=confirm,Delete=false"),
            ("Delete=false, Prune=false", "Delete=false, Prune=false"),
        ] {
            assert_eq!(protected(Some(&present.to_owned())), expected);
        }
    }
}
