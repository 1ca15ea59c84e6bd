//! Reads the roles and the imported users that a cluster's spec refers to.

use std::collections::BTreeMap;

use rivven_broker_client::scram::Verifier;
use serde::Deserialize;

use crate::api::security::AuthSpec;
use crate::k8s::followed::{follow, text_of};
use crate::k8s::key::ObjectKey;
use crate::k8s::secret::Texts;
use crate::names;
use crate::reconcile::Context;
use crate::shared::access::roles::{ROLES_KEY, Roles};
use crate::shared::certificate::SECRET_MAX_AGE;
use crate::shared::credentials::read_text;

/// The limit on each file, because the access Secret keeps a copy.
const MAX_BYTES: usize = 128 << 10;

#[derive(Default, Deserialize)]
pub(super) struct ImportedUsers {
    pub users: BTreeMap<String, ImportedUser>,
}

#[derive(Deserialize)]
pub(super) struct ImportedUser {
    pub password_hash: Verifier,
    #[serde(default)]
    pub roles: Vec<String>,
}

impl ImportedUsers {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // The parser's own message quotes the file.
        let file: Self = serde_saphyr::from_str(text).map_err(|_| {
            "each entry of users needs a password_hash of the form $scram-sha-256$ROUNDS$SALT$STORED_KEY$SERVER_KEY"
        })?;
        // Such names belong to other namespaces and to the operator.
        match file.users.keys().find(|it| it.contains(['.', ':', '*'])) {
            Some(name) => Err(format!(
                "the name {name:.63} must not contain '.', ':' or '*'"
            )),
            None => Ok(file),
        }
    }
}

/// Updates the `copies` of both files, and returns their problems. The last valid copy stays, so that a
/// typing error locks nobody out.
pub(super) async fn update(
    ctx: &Context,
    cluster: ObjectKey<'_>,
    auth: &AuthSpec,
    copies: &mut Texts,
) -> Vec<String> {
    let roles = if let Some(name) = auth
        .rbac
        .config_map_name
        .as_ref()
        .filter(|_| auth.has_rules())
    {
        let text = read_roles(ctx, cluster, name).await;
        checked(text, Roles::parse)
            .map_err(|why| format!("auth.rbac.configMapName: ConfigMap {name}: {why}"))
    } else {
        ctx.observer.memory.get(cluster.uid, |it| it.roles.take());
        Ok(String::new())
    };
    let users = if let Some(name) = &auth.scram_secret_name {
        let text = read_text(
            &ctx.observer.reader,
            cluster.namespace,
            name,
            names::USERS_KEY,
            SECRET_MAX_AGE,
        )
        .await;
        checked(text, ImportedUsers::parse).map_err(|why| format!("auth.scramSecretName: {why}"))
    } else {
        Ok(String::new())
    };
    let mut problems = Vec::new();
    for (key, file) in [(ROLES_KEY, roles), (names::USERS_KEY, users)] {
        match file {
            Ok(text) if text.is_empty() => drop(copies.remove(key)),
            Ok(text) => drop(copies.insert(key.to_owned(), text)),
            Err(why) if copies.contains_key(key) => {
                problems.push(format!("{why}; the last valid {key} stays in force"));
            }
            Err(why) => problems.push(why),
        }
    }
    problems
}

fn checked<T>(
    text: Result<String, String>,
    parse: fn(&str) -> Result<T, String>,
) -> Result<String, String> {
    let text = text?;
    if text.len() > MAX_BYTES {
        return Err(format!("the file has more than {} KiB", MAX_BYTES >> 10));
    }
    parse(&text).map(|_| text)
}

async fn read_roles(ctx: &Context, cluster: ObjectKey<'_>, name: &str) -> Result<String, String> {
    let memory = &ctx.observer.memory;
    let running = memory.get(cluster.uid, |state| state.roles.clone());
    if let Some(running) = running.filter(|it| it.0 == name) {
        return text_of(&running.1, cluster.namespace, name);
    }
    let changes = ctx.access_inputs.clone();
    let owner = (cluster.namespace.to_owned(), cluster.name.to_owned());
    let client = ctx.observer.reader.client.clone();
    let followed = follow(client, cluster.namespace, name, ROLES_KEY, move || {
        changes.send(owner.clone());
    })
    .await;
    let text = text_of(&followed, cluster.namespace, name);
    let running = Some(Box::new((name.to_owned(), followed)));
    memory.update(cluster.uid, |state| state.roles = running);
    text
}
