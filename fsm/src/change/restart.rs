//! Whether a restart is requested or withdrawn, for brokers and workers.

/// Chooses the value of `rivven.io/restarted-at` in a pod template. Only a request changes it.
///
/// `request` is the annotation of the custom resource, where an empty value withdraws a restart. `template` is
/// `None` while no template exists. `running` has the values of the pods that stay until the operator restarts
/// them. A worker has no such pod, because Kubernetes replaces it as soon as its template is written.
#[allow(
    clippy::option_option,
    reason = "a template can exist without the annotation"
)]
pub fn restarted_at(
    request: Option<&str>,
    template: Option<Option<String>>,
    running: &[Option<String>],
) -> Option<String> {
    match (request, template) {
        (Some(request), _) if !request.is_empty() => Some(request.to_owned()),
        (None, Some(template)) => template,
        // The request is withdrawn, or the StatefulSet is being replaced.
        (_, template) => {
            // A restart that has begun is completed, because its first pods would otherwise restart again.
            let has_begun = |value: &Option<String>| running.is_empty() || running.contains(value);
            template
                .filter(has_begun)
                .or_else(|| running.first().cloned())
                .flatten()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_keeps_the_value_of_its_template_without_a_request() {
        for template in [None, Some(None), Some(Some("old".to_owned()))] {
            let chosen = |request| restarted_at(request, template.clone(), &[]);
            assert_eq!(chosen(Some("new")).as_deref(), Some("new"));
            assert_eq!(chosen(None), template.clone().flatten());
            assert_eq!(chosen(Some("")), chosen(None));
        }
    }
}
