//! Finds the cluster of a namespace: its own, or one that it uses as a guest, in whose namespace it may read nothing.

use kube::api::ListParams;
use rivven_operator::api::RivvenUser;
use serde_json::Value;

use crate::server::{Error, Server, existing, name_of, namespace_of};

/// The namespace and the name of the cluster that an object refers to.
pub fn cluster_of(object: &Value) -> (&str, &str) {
    let reference = &object["spec"]["clusterRef"];
    let [namespace, name] = ["namespace", "name"].map(|it| reference[it].as_str());
    let namespace = namespace.unwrap_or(namespace_of(object));
    (namespace, name.unwrap_or_default())
}

/// The users of the current namespace whose cluster is in another. It is empty if the caller may not list users.
pub async fn users(server: &Server) -> Result<Vec<Value>, Error> {
    let (namespace, all) = (&server.namespace, ListParams::default());
    let mut users = match server.list::<RivvenUser>(Some(namespace), &all).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Vec::new(),
        listed => listed?,
    };
    users.retain(|it| cluster_of(it).0 != namespace);
    Ok(users)
}

/// The error of a command that needs more than the login of this user.
pub fn needs_more(user: &Value) -> Error {
    let (namespace, name) = cluster_of(user);
    Error::Usage(format!(
        "this namespace is a guest of the cluster {namespace}/{name}, so it can run status, topics, groups, consume, produce, rewind and delete-group. This command needs permissions in the cluster's namespace, and -n {namespace}"
    ))
}

/// Returns the only cluster of the current namespace. `advice` says how to choose among several.
pub async fn only_cluster(server: &Server, advice: &str) -> Result<Value, Error> {
    match &mut server.clusters(Some(&server.namespace), None).await?[..] {
        [only] => Ok(only.take()),
        [] => Err(match users(server).await?.first() {
            Some(user) => needs_more(user),
            None => Error::Usage(format!(
                "No Rivven cluster found in namespace {}; name another one with -n.",
                server.namespace
            )),
        }),
        several => {
            let names: Vec<_> = several.iter().map(name_of).collect();
            Err(Error::Usage(format!("{advice}; {}", existing(&names))))
        }
    }
}
