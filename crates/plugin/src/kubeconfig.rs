//! Loads the client's configuration as kubectl does.

use std::path::Path;

use kube::Config;
use kube::config::{
    Cluster, Context, ExecAuthCluster, KubeConfigOptions, Kubeconfig, KubeconfigError,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::proxy;

type Failure = Box<dyn std::error::Error>;

/// Loads the kubeconfig. If no file or context is given, falls back to the pod's service account.
pub async fn load(file: Option<&Path>, context: Option<&str>) -> Result<Config, String> {
    let is_default = file.is_none() && context.is_none();
    let (mut config, proxy_url) = match from_file(file, context).await {
        Err(error) if is_default => Config::incluster()
            .map(|config| (config, None))
            .or(Err(error)),
        loaded => loaded,
    }
    .map_err(|error| format!("no API server is configured: {error}"))?;
    if is_default {
        config.apply_debug_overrides();
    }
    let environment = |name: &str| std::env::var(name).ok();
    config.proxy_url = proxy::select(&config.cluster_url, proxy_url.as_deref(), environment)?;
    Ok(config)
}

/// Returns the configuration, and the `proxy-url` of its cluster.
async fn from_file(
    path: Option<&Path>,
    context: Option<&str>,
) -> Result<(Config, Option<String>), Failure> {
    let file = path.map_or_else(Kubeconfig::read, Kubeconfig::read_from)?;
    let options = KubeConfigOptions {
        context: context.map(str::to_owned),
        ..KubeConfigOptions::default()
    };
    let selected = selected(&file, context);
    let config = match (
        Config::from_custom_kubeconfig(file.clone(), &options).await,
        selected,
    ) {
        (
            Err(KubeconfigError::ParseNoProxy(_) | KubeconfigError::ParseProxyUrl(_)),
            Some((context, cluster)),
        ) => without_proxy(&file, context, cluster)?,
        (config, _) => config?,
    };
    Ok((
        config,
        selected.and_then(|(_, cluster)| cluster.proxy_url.clone()),
    ))
}

fn selected<'a>(file: &'a Kubeconfig, context: Option<&str>) -> Option<(&'a Context, &'a Cluster)> {
    let name = context.or(file.current_context.as_deref())?;
    let context = file.contexts.iter().find(|one| one.name == name)?;
    let context = context.context.as_ref()?;
    let cluster = file
        .clusters
        .iter()
        .find(|one| one.name == context.cluster)?;
    Some((context, cluster.cluster.as_ref()?))
}

/// Builds the configuration without a proxy. `kube` fails on proxy variables that kubectl accepts, such
/// as a `NO_PROXY` that ends with a comma, and has no option to ignore them.
fn without_proxy(
    file: &Kubeconfig,
    context: &Context,
    cluster: &Cluster,
) -> Result<Config, Failure> {
    let mut config = Config::new(cluster.server.as_deref().unwrap_or_default().parse()?);
    // The conversion reads the CA from its file or from Base64.
    let loaded = ExecAuthCluster::try_from(cluster)?;
    if let Some(pem) = &loaded.certificate_authority_data {
        let roots = CertificateDer::pem_slice_iter(pem).map(|root| root.map(|root| root.to_vec()));
        config.root_cert = Some(roots.collect::<Result<_, _>>()?);
    }
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify == Some(true);
    config.tls_server_name.clone_from(&cluster.tls_server_name);
    if let Some(namespace) = &context.namespace {
        config.default_namespace.clone_from(namespace);
    }
    let user = file
        .auth_infos
        .iter()
        .find(|one| Some(&one.name) == context.user.as_ref());
    config.auth_info = user
        .and_then(|user| user.auth_info.clone())
        .unwrap_or_default();
    if let Some(exec) = config
        .auth_info
        .exec
        .as_mut()
        .filter(|exec| exec.provide_cluster_info)
    {
        exec.cluster = Some(loaded);
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn kubeconfig_with_an_unparsable_proxy_url_keeps_its_ca_and_user() {
        let ca = rivven_test_support::certificates::Ca::new("cluster");
        let cluster = json!({
            "server": "https://localhost", "proxy-url": "a b",
            "certificate-authority-data": ByteString(ca.pem().into_bytes()),
        });
        let content = json!({
            "clusters": [{ "name": "c", "cluster": cluster }],
            "users": [{ "name": "u", "user": { "username": "me" } }],
            "contexts": [{ "name": "x", "context": { "cluster": "c", "user": "u" } }],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content.to_string()).unwrap();
        let (config, _) = from_file(Some(file.path()), Some("x")).await.unwrap();
        assert_eq!(config.root_cert, Some(vec![ca.der()]));
        assert_eq!(config.auth_info.username.as_deref(), Some("me"));
        assert!(!config.accept_invalid_certs);
    }
}
