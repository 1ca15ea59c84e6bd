//! Selects the proxy for the API server by the rules of kubectl.
//!
//! The rules of `kube` differ: it sends loopback to the proxy, applies `NO_PROXY` to `proxy-url`,
//! and matches neither subdomains nor addresses with a port.

use std::net::IpAddr;

use http::Uri;
use ipnet::IpNet;

/// Returns the proxy for `server`. `configured` is the `proxy-url` of the kubeconfig.
pub fn select(
    server: &Uri,
    configured: Option<&str>,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Option<Uri>, String> {
    if let Some(url) = configured.filter(|url| !url.is_empty()) {
        return parse("proxy-url", url).map(Some);
    }
    let set = |name: &str| environment(name).filter(|value| !value.is_empty());
    let variable = |name: &str| set(name).or_else(|| set(&name.to_lowercase()));
    let (name, default_port) = match server.scheme_str() {
        Some("http") => ("HTTP_PROXY", 80),
        _ => ("HTTPS_PROXY", 443),
    };
    let host = server.host().unwrap_or_default().to_lowercase();
    let port = server.port_u16().unwrap_or(default_port);
    let exempt = variable("NO_PROXY").unwrap_or_default().to_lowercase();
    let is_direct = host == "localhost"
        || address(&host).is_some_and(|address| address.is_loopback())
        || exempt
            .split(',')
            .any(|entry| matches(entry.trim(), &host, port));
    let url = variable(name).filter(|_| !is_direct);
    url.map(|url| parse(name, &url)).transpose()
}

fn address(host: &str) -> Option<IpAddr> {
    let address: IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
    Some(address.to_canonical())
}

/// Whether an entry of `NO_PROXY` covers the server.
fn matches(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return address(host).is_some_and(|host| network.contains(&host));
    }
    let name = match entry.rsplit_once(':').filter(|_| address(entry).is_none()) {
        Some((name, only)) if only.parse() == Ok(port) => name,
        Some(_) => return false,
        None => entry,
    };
    if address(host).is_some() {
        return address(name) == address(host);
    }
    let domain = name
        .strip_prefix("*.")
        .or(name.strip_prefix('.'))
        .unwrap_or(name);
    !domain.is_empty() && (host == name || host.ends_with(&format!(".{domain}")))
}

/// The error leaves the URL out, because it may contain a password.
fn parse(source: &str, url: &str) -> Result<Uri, String> {
    let invalid = || format!("{source} is not the URL of an http, https or socks5 proxy");
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let port = match scheme {
        "http" => 80,
        "https" => 443,
        "socks5" | "socks5h" => 1080,
        _ => return Err(invalid()),
    };
    let url: Uri = format!("{scheme}://{rest}")
        .parse()
        .map_err(|_| invalid())?;
    match url
        .authority()
        .filter(|authority| authority.port().is_none())
    {
        Some(authority) => format!("{scheme}://{authority}:{port}")
            .parse()
            .map_err(|_| invalid()),
        None => Ok(url),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(server: &str, variables: &[(&str, &str)]) -> Result<Option<String>, String> {
        let environment =
            |name: &str| Some(variables.iter().find(|one| one.0 == name)?.1.to_owned());
        Ok(select(&server.parse().unwrap(), None, environment)?.map(|url| url.to_string()))
    }

    #[test]
    fn the_no_proxy_variable_is_interpreted_as_in_kubectl() {
        for (server, exempt, is_direct) in [
            ("10.1.2.3:6443", "", false),
            ("10.1.2.3:6443", "a b,, 10.0.0.0/8,", true),
            ("10.1.2.3:6443", "10.2.0.0/16,2.3", false),
            ("10.1.2.3:6443", "10.1.2.3:6443", true),
            ("10.1.2.3:6443", "10.1.2.3:443", false),
            ("[fd00::1]:6443", "fd00::/8", true),
            ("[fd00::1]:6443", "fd00::1", true),
            ("[fd00::1]:6443", "[fd00::1]:6443", true),
            ("api.corp.test", "CORP.test:443", true),
            ("api.corp.test", "*.corp.test", true),
            ("api.corp.test", "orp.test", false),
            ("corp.test", ".corp.test", false),
            ("corp.test", "other,*", true),
            ("localhost:6443", "", true),
            ("127.0.0.2", "", true),
            ("[::1]", "", true),
        ] {
            let variables = [("HTTPS_PROXY", "proxy:3128"), ("no_proxy", exempt)];
            let proxy = selected(&format!("https://{server}"), &variables).unwrap();
            assert_eq!(proxy.is_none(), is_direct, "{server} with {exempt}");
        }
    }

    #[test]
    fn the_url_scheme_selects_the_proxy_variable() {
        let variables = [
            ("HTTPS_PROXY", ""),
            ("https_proxy", "socks5://a"),
            ("HTTP_PROXY", "b:1"),
        ];
        let proxy = |server| selected(server, &variables).unwrap().unwrap();
        assert_eq!(proxy("https://api"), "socks5://a:1080/");
        assert_eq!(proxy("http://api"), "http://b:1/");
    }

    #[test]
    fn an_invalid_proxy_is_reported_without_its_password() {
        let error = selected("https://api", &[("HTTPS_PROXY", "ftp://me:hunter2@a")]).unwrap_err();
        assert!(error.starts_with("HTTPS_PROXY") && !error.contains("hunter2"));
    }
}
