//! Reports the namespaces of a cluster that the operator does not watch.

use std::collections::BTreeSet;

use crate::cluster::observation::Namespaces;
use crate::phase::Kind;
use crate::reconcile::Meta;
use crate::status::{Finding, Reason, Record};

impl Namespaces {
    pub(crate) fn finding(&self, cluster: &Meta) -> Option<Finding> {
        if let Some(unwatched) = list(&self.unwatched) {
            let seen = format!(
                "the operator does not watch namespaces that have objects on this cluster ({unwatched}), so their logins and rules stay as they are, and only topics with a RivvenTopic that it can read expire"
            );
            let command = cluster
                .confirmation(Record::UsedBy)
                .map_or_else(String::new, |it| {
                    format!(", or run: {}", it.command(Kind::Cluster, cluster.key()))
                });
            let action = format!(
                "add them to the chart's watchNamespaces; to end their logins and their topics' own retention instead, remove them from allowedNamespaces{command}"
            );
            return Some(Finding::new(Reason::NamespaceUnwatched, seen).with_action(action));
        }
        let entries = list(&self.unwatched_entries)?;
        let seen = format!(
            "allowedNamespaces allows namespaces that the operator does not watch ({entries}), so objects there have no effect"
        );
        Finding::warning(Reason::AllowedNamespaceUnwatched, [seen])
    }
}

fn list(namespaces: &BTreeSet<String>) -> Option<String> {
    let all: Vec<&str> = namespaces.iter().map(String::as_str).collect();
    (!all.is_empty()).then(|| all.join(", "))
}
