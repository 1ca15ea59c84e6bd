//! Finds the cluster and the credentials that the flags name.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use k8s_openapi::api::core::v1::Secret;
use kube::Resource;
use kube::api::ListParams;
use rivven_broker_client::Login;
use rivven_broker_client::tls::Identity;
use rivven_operator::api::RivvenUser;
use rivven_operator::names;
use serde_json::{Value, json};

use crate::server::{Error, Server, Target, existing, invalid, name_of};
use crate::text::complain;
use crate::{guest, name};

/// Which cluster, and as whom.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Access")]
pub struct AccessArgs {
    /// The RivvenCluster, if the namespace has several.
    #[arg(long, value_name = "NAME", value_parser = name::object)]
    cluster: Option<String>,
    /// Log in as this RivvenUser: NAME or NAMESPACE/NAME.
    #[arg(short, long, value_name = "NAME")]
    user: Option<String>,
    /// Your certificate, if the cluster requires one.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// The key of that certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
}

/// The same for a command about a whole cluster, which also takes it as an argument.
#[derive(Clone, Debug, Args)]
pub struct ClusterAccessArgs {
    /// The cluster. Default: the only one in the namespace.
    #[arg(value_parser = name::object, conflicts_with = "cluster")]
    name: Option<String>,
    #[command(flatten)]
    access: AccessArgs,
}

impl ClusterAccessArgs {
    pub fn merged(&self) -> AccessArgs {
        let mut access = self.access.clone();
        access.cluster = self.name.clone().or(access.cluster);
        access
    }
}

/// The objects of one kind that refer to a cluster.
pub struct Dependents {
    pub found: Vec<Value>,
    /// The entries of `allowedNamespaces` whose objects the caller may not list.
    pub unread: Vec<String>,
}

/// A cluster, and the caller's credentials for it.
pub struct Access {
    pub server: Server,
    /// A guest knows only its namespace and its name.
    pub cluster: Value,
    /// The RivvenUser of a caller outside the cluster's namespace, as whom a forwarder logs in.
    pub guest: Option<Value>,
    pub login: Option<Login>,
    pub identity: Option<Identity>,
}

impl Access {
    pub async fn find(args: &AccessArgs, target: &Target) -> Result<Self> {
        let server = Server::connect(target).await?;
        if let Some(user) = guest_user(&server, args).await? {
            let (namespace, name) = guest::cluster_of(&user);
            return Ok(Self {
                server,
                cluster: json!({ "metadata": { "namespace": namespace, "name": name } }),
                guest: Some(user),
                login: None,
                identity: None,
            });
        }
        let cluster = match &args.cluster {
            Some(name) => server.cluster(name).await?,
            None => guest::only_cluster(&server, "name a cluster with --cluster").await?,
        };
        let identity = match (&args.tls_cert, &args.tls_key) {
            (Some(certificate), Some(key)) => {
                Some(Identity::from_files(certificate, key).map_err(Error::Usage)?)
            }
            _ => None,
        };
        let mut access = Self {
            server,
            cluster,
            guest: None,
            login: None,
            identity,
        };
        if let Some(user) = &args.user {
            access.login = Some(access.read_login(user).await?);
        }
        Ok(access)
    }

    pub fn cluster_name(&self) -> &str {
        name_of(&self.cluster)
    }

    /// Whether the `clusterRef` of an object names the cluster.
    pub fn is_cluster_of(&self, object: &Value) -> bool {
        let (namespace, name) = guest::cluster_of(object);
        name == self.cluster_name() && self.cluster["metadata"]["namespace"] == namespace
    }

    /// Lists a kind in the current namespace, and in those that the cluster is known to allow.
    pub async fn dependents<K: Resource<DynamicType = ()>>(&self) -> Result<Dependents, Error> {
        let all = ListParams::default();
        let list = |namespace| self.server.list::<K>(namespace, &all);
        let mut found = list(Some(&self.server.namespace)).await?;
        let mut unread = Vec::new();
        let allowed = self.cluster["spec"]["allowedNamespaces"].as_array();
        for namespace in allowed.into_iter().flatten().filter_map(Value::as_str) {
            match list((namespace != names::EVERY_NAMESPACE).then_some(namespace)).await {
                Err(kube::Error::Api(status)) if status.code == 403 => {
                    unread.push(namespace.to_owned());
                }
                listed => found.extend(listed?),
            }
        }
        found.retain(|it| self.is_cluster_of(it));
        found.sort_by_cached_key(|it| self.name_of_dependent(it));
        found.dedup_by_key(|it| self.name_of_dependent(it));
        Ok(Dependents { found, unread })
    }

    /// The name of an object, with its namespace if that is not the cluster's.
    pub fn name_of_dependent(&self, object: &Value) -> String {
        match object["metadata"]["namespace"].as_str() {
            Some(other) if other != self.server.namespace => format!("{other}/{}", name_of(object)),
            _ => name_of(object).to_owned(),
        }
    }

    /// The cluster's users in a namespace.
    pub async fn users(&self, namespace: &str) -> Result<Vec<Value>, Error> {
        let mut users = self
            .server
            .list::<RivvenUser>(Some(namespace), &ListParams::default())
            .await?;
        users.retain(|user| self.is_cluster_of(user));
        Ok(users)
    }

    /// Uses the login of the cluster's only administrator, unless the caller has credentials or may not read it.
    pub async fn default_to_administrator(&mut self) {
        if self.login.is_some() || self.identity.is_some() {
            return;
        }
        // No failure ends the command, because the cluster may also serve clients without a login.
        let mut users = self.users(&self.server.namespace).await.unwrap_or_default();
        users.retain(is_administrator);
        if let [user] = &users[..]
            && let Ok(login) = self.login_of(&self.server.namespace, user).await
        {
            let (name, cluster) = (name_of(user), self.cluster_name());
            complain(&format!(
                "reading as {name}, the only administrator of {cluster}"
            ));
            self.login = Some(login);
        }
    }

    async fn read_login(&self, user: &str) -> Result<Login> {
        let (namespace, name) = user
            .split_once('/')
            .unwrap_or((&self.server.namespace, user));
        name::label(namespace).map_err(|why| invalid("namespace", namespace, &why))?;
        let users = self.users(namespace).await?;
        let Some(user) = users.iter().find(|user| name_of(user) == name) else {
            let names: Vec<_> = users.iter().map(name_of).collect();
            bail!(
                "{} has no RivvenUser {name} in namespace {namespace}; {}",
                self.cluster_name(),
                existing(&names)
            );
        };
        self.login_of(namespace, user).await
    }

    async fn login_of(&self, namespace: &str, user: &Value) -> Result<Login> {
        let name = name_of(user);
        let not_ready = || {
            format!(
                "{name} has no password yet; see: kubectl -n {namespace} describe rivvenuser {name}"
            )
        };
        let secret = user["status"]["secretName"]
            .as_str()
            .with_context(not_ready)?;
        let secrets = kube::Api::<Secret>::namespaced(self.server.client.clone(), namespace);
        let data = secrets
            .get(secret)
            .await
            .map_err(Error::from)?
            .data
            .unwrap_or_default();
        let text = |key| {
            let text = data
                .get(key)
                .and_then(|bytes| str::from_utf8(&bytes.0).ok());
            text.map(|text| text.trim_end_matches(['\r', '\n']).to_owned())
                .with_context(not_ready)
        };
        Ok(Login::with_password(
            text(names::USERNAME_KEY)?,
            text(names::PASSWORD_KEY)?,
            format!("Secret {secret}"),
        ))
    }
}

/// Returns the user as whom a guest acts. `None`: the flags mean a cluster of the current namespace.
async fn guest_user(server: &Server, args: &AccessArgs) -> Result<Option<Value>> {
    let is_cluster = |name: &str| args.cluster.as_ref().is_none_or(|it| it == name);
    let mut users = guest::users(server).await?;
    users.retain(|it| is_cluster(guest::cluster_of(it).1));
    if users.is_empty() {
        return Ok(None);
    }
    let own_prefix = format!("{}/", server.namespace);
    let chosen = args
        .user
        .as_deref()
        .map(|it| it.strip_prefix(&own_prefix).unwrap_or(it));
    if let Some(user) = users.iter().find(|it| Some(name_of(it)) == chosen) {
        return Ok(Some(user.clone()));
    }
    let clusters = server.clusters(Some(&server.namespace), None).await?;
    if clusters.iter().any(|it| is_cluster(name_of(it))) {
        return Ok(None);
    }
    // A guest has no roles, so this default never is an administrator.
    if let (None, [only]) = (chosen, &users[..]) {
        return Ok(Some(only.clone()));
    }
    let names: Vec<_> = users.iter().map(name_of).collect();
    bail!(
        "name a RivvenUser of namespace {} with --user; {}",
        server.namespace,
        existing(&names)
    )
}

fn is_administrator(user: &Value) -> bool {
    let mut roles = user["spec"]["roles"].as_array().into_iter().flatten();
    roles.any(|role| role == "admin") && user["metadata"]["deletionTimestamp"].is_null()
}
