//! Roles: the built-in ones, and those of an `rbac.yaml` in the format of Rivven's documentation.

use std::collections::BTreeMap;

use rivven_broker_client::access::{Grants, Right, User};
use serde::Deserialize;

use crate::k8s::secret::Texts;

/// Key of the ConfigMap with the roles, and of their last valid copy in the access Secret.
pub(crate) const ROLES_KEY: &str = "rbac.yaml";

/// Unknown fields are errors, because an ignored `allow: false` would grant what it should deny.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    roles: BTreeMap<String, Role>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Role {
    permissions: Vec<Permission>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Permission {
    resource: String,
    actions: Vec<String>,
}

/// The rights of each role that a file defines. They replace built-in roles of the same name.
#[derive(Default)]
pub(crate) struct Roles(BTreeMap<String, User>);

impl Roles {
    /// Returns the roles in the content of an access Secret.
    pub(crate) fn of(data: &Texts) -> Self {
        let parsed = data.get(ROLES_KEY).and_then(|text| Self::parse(text).ok());
        parsed.unwrap_or_default()
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let file: File = serde_saphyr::from_str(text).map_err(|error| {
            let error = error.to_string();
            format!("{:.200}", error.lines().next().unwrap_or_default())
        })?;
        let mut roles = BTreeMap::new();
        for (name, role) in file.roles {
            let mut rights = User::default();
            for permission in &role.permissions {
                add(&mut rights, permission).map_err(|why| format!("role {name:.63}: {why}"))?;
            }
            roles.insert(name, rights);
        }
        Ok(Self(roles))
    }

    /// Gives the user the rights of a role. Returns false if there is no such role.
    pub(crate) fn assign(&self, name: &str, user: &mut User) -> bool {
        let Some(role) = self.0.get(name).cloned().or_else(|| built_in(name)) else {
            return false;
        };
        add_rights(user, role);
        true
    }
}

pub(super) fn add_rights(user: &mut User, more: User) {
    user.admin |= more.admin;
    for (own, more) in [
        (&mut user.topics, more.topics),
        (&mut user.groups, more.groups),
    ] {
        for (pattern, rights) in more {
            own.entry(pattern).or_default().extend(rights);
        }
    }
}

fn built_in(name: &str) -> Option<User> {
    let mut role = User::default();
    match name {
        "admin" => role.admin = true,
        "producer" => grant(&mut role.topics, "*", &[Right::Write]),
        "consumer" => {
            grant(&mut role.topics, "*", &[Right::Read]);
            grant(&mut role.groups, "*", &[Right::Read]);
        }
        "read-only" => {
            grant(&mut role.topics, "*", &[Right::Read]);
            grant(&mut role.groups, "*", &[Right::Describe]);
        }
        _ => return None,
    }
    Some(role)
}

fn add(role: &mut User, Permission { resource, actions }: &Permission) -> Result<(), String> {
    for action in actions {
        let (on_topics, on_groups): (&[Right], &[Right]) = match action.as_str() {
            "produce" => (&[Right::Write], &[]),
            "consume" => (&[Right::Read], &[Right::Read]),
            "join" => (&[], &[Right::Read]),
            "create" => (&[Right::Create], &[]),
            "delete" => (&[Right::Delete], &[Right::Delete]),
            "alter" => (&[Right::Alter], &[]),
            "describe" | "list" => (&[Right::Describe], &[Right::Describe]),
            "admin" | "*" => (Right::ALL, Right::ALL),
            _ => {
                return Err(format!(
                    "the action {action:.63} is not produce, consume, join, create, delete, alter, describe, list, admin or *"
                ));
            }
        };
        match resource.split_once(':') {
            Some(("topic", pattern)) => grant(&mut role.topics, pattern, on_topics),
            Some(("group", pattern)) => grant(&mut role.groups, pattern, on_groups),
            None if resource == "*" => {
                role.admin |= on_topics == Right::ALL;
                grant(&mut role.topics, "*", on_topics);
                grant(&mut role.groups, "*", on_groups);
            }
            _ => {
                return Err(format!(
                    "the resource {resource:.63} is not topic:PATTERN, group:PATTERN or *"
                ));
            }
        }
    }
    Ok(())
}

pub(super) fn grant(grants: &mut Grants, pattern: &str, rights: &[Right]) {
    if !rights.is_empty() {
        grants.entry(pattern.to_owned()).or_default().extend(rights);
    }
}
