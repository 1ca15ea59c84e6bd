//! The environment variables of a store, trimmed and checked. `object_store` panics on a value that
//! does not fit into a header or URL. No message repeats a value, because any may be a secret.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::{fs, io};

use anyhow::{Result, anyhow, bail, ensure};
use object_store::{Certificate, ClientOptions};
use rivven_bucket::plain;
use rivven_bucket::text::{is_invisible, is_url, trim};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use url::Url;

pub(super) type Variables = BTreeMap<String, String>;

const SECRET_DIR: &str = "RIVVEN_BACKUP_SECRET_DIR";
const METADATA_LOGIN: &str = "RIVVEN_BACKUP_METADATA_LOGIN";
pub(super) const ALLOW_METADATA: &str =
    "destination.useMetadataServer: true (RIVVEN_BACKUP_METADATA_LOGIN=true)";

/// Names that the Azure CLI uses, and those that `object_store` knows.
const ALIASES: [(&str, &str); 2] = [
    ("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"),
    ("AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"),
];
/// The keys whose value may be JSON or PEM.
const MULTILINE: [&str; 4] = [
    "google_application_credentials",
    "google_service_account",
    "google_service_account_key",
    "proxy_ca_certificate",
];

struct Setting<K> {
    key: K,
    /// As the user wrote it: most keys have several names.
    name: String,
    value: String,
}

/// `K` is the type of a cloud's configuration keys.
pub(super) struct Settings<K> {
    known: Vec<Setting<K>>,
    /// An unknown variable that seems to be meant as a credential.
    misspelled: Option<String>,
    secret_dir: Option<PathBuf>,
    pub metadata_login: bool,
}

impl<K: FromStr + AsRef<str> + Copy + PartialEq> Settings<K> {
    /// Reads only variables with this prefix: others of a pod, such as ENDPOINT, are keys too.
    pub fn read(prefix: &str, variables: &Variables) -> Result<Self> {
        let variable = |name| variables.get(name).map(|value| trim(value));
        let mut settings = Self {
            known: Vec::new(),
            misspelled: None,
            secret_dir: variable(SECRET_DIR)
                .filter(|dir| !dir.is_empty())
                .map(PathBuf::from),
            metadata_login: variable(METADATA_LOGIN) == Some("true"),
        };
        for (name, value) in variables {
            let value = trim(value);
            if !name.to_ascii_uppercase().starts_with(prefix) || value.is_empty() {
                continue;
            }
            let alias = ALIASES.iter().find(|(alias, _)| alias == name);
            let key = Self::key(alias.map_or(name, |(_, known)| known));
            let Some(key) = key.filter(|_| name.starts_with(prefix)) else {
                if is_like_a_credential(name) {
                    settings.misspelled = Some(name.clone());
                }
                continue;
            };
            if alias.is_some() && settings.known.iter().any(|setting| setting.key == key) {
                continue;
            }
            ensure!(
                MULTILINE.contains(&key.as_ref()) || !value.contains(is_invisible),
                "{name} contains a line break or an invisible character: set it again, as one line"
            );
            settings.known.retain(|setting| setting.key != key);
            settings.known.push(Setting {
                key,
                name: name.clone(),
                value: value.to_owned(),
            });
        }
        Ok(settings)
    }

    fn key(name: &str) -> Option<K> {
        name.to_ascii_lowercase().parse().ok()
    }

    fn position(&self, name: &str) -> Option<usize> {
        let key = Self::key(name)?;
        self.known.iter().position(|setting| setting.key == key)
    }

    fn find_mut(&mut self, name: &str) -> Option<&mut Setting<K>> {
        self.position(name).map(|index| &mut self.known[index])
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        Some(&self.known[self.position(name)?].value)
    }

    pub fn has(&self, name: &str) -> bool {
        self.position(name).is_some()
    }

    pub fn remove(&mut self, name: &str) -> Option<String> {
        Some(self.known.remove(self.position(name)?).value)
    }

    /// Hands all settings to a builder.
    pub fn apply<B>(&self, builder: B, set: fn(B, K, String) -> B) -> B {
        self.known.iter().fold(builder, |builder, setting| {
            set(builder, setting.key, setting.value.clone())
        })
    }

    /// Requires all variables of one of these logins. `object_store` asks a metadata server whenever
    /// none is complete, so that a typing error would log in as the node.
    pub fn require_login(&self, url: &Url, logins: &[&[&str]], usual: &str) -> Result<()> {
        if logins
            .iter()
            .any(|login| login.iter().all(|name| self.has(name)))
        {
            return Ok(());
        }
        // A client ID alone selects one of a node's managed identities.
        let is_given =
            |name: &str| self.has(name) && !(self.metadata_login && name == "AZURE_CLIENT_ID");
        let begun = logins.iter().rev().map(|login| {
            login
                .iter()
                .copied()
                .partition::<Vec<_>, _>(|name| self.has(name))
        });
        let begun = begun.filter(|(given, _)| given.iter().any(|name| is_given(name)));
        if let Some((given, missing)) = begun.max_by_key(|(given, _)| given.len()) {
            bail!(
                "{} must be set too: the credentials for {url} have only {}",
                missing.join(" and "),
                given.join(" and ")
            );
        }
        if let Some(name) = &self.misspelled {
            bail!(
                "{name} is not a known variable: remove it, and set {usual}, or {ALLOW_METADATA}"
            );
        }
        ensure!(
            self.metadata_login,
            "there are no credentials for {url}: set {usual}, or {ALLOW_METADATA}"
        );
        Ok(())
    }

    /// Checks those of these variables that are set. `form` says what `is_valid` accepts.
    pub fn check(&self, names: &[&str], form: &str, is_valid: impl Fn(&str) -> bool) -> Result<()> {
        for index in names.iter().filter_map(|name| self.position(name)) {
            let Setting { name, value, .. } = &self.known[index];
            ensure!(is_valid(value), "{name} is invalid: it must be {form}");
        }
        Ok(())
    }

    /// Checks URLs that a path is appended to, and removes their last slash.
    pub fn base_urls(&mut self, names: &[&str]) -> Result<()> {
        for name in names {
            if let Some(Setting { value, .. }) = self.find_mut(name) {
                value.truncate(value.trim_end_matches('/').len());
            }
        }
        self.check(names, "a URL such as https://HOST:PORT", is_url)
    }

    /// Reads the file that a variable names. A relative path is resolved in the mounted Secret.
    pub fn file(&mut self, name: &str) -> Result<Option<String>> {
        let folder = self.secret_dir.clone().unwrap_or_default();
        let Some(Setting { name, value, .. }) = self.find_mut(name) else {
            return Ok(None);
        };
        *value = folder.join(&value).to_string_lossy().into_owned();
        fs::read_to_string(value).map(Some).map_err(|error| {
            anyhow!("{error}: {name} must name a readable text file, or a key of the Secret")
        })
    }

    /// Options that trust `ca.crt` of the Secret in addition to the system's authorities.
    pub fn client_options(&self) -> Result<ClientOptions> {
        let file = self.secret_dir.as_ref().map(|dir| dir.join("ca.crt"));
        let content = match file.map(fs::read) {
            Some(Ok(content)) => content,
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                bail!("{error}: ca.crt of the Secret must be readable")
            }
            _ => Vec::new(),
        };
        let text = String::from_utf8_lossy(&content);
        let pem = text.lines().map(trim).collect::<Vec<_>>().join("\n");
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).map(|der| {
            let der = der.ok()?;
            // Otherwise it is parsed only later, with an error that blames the server.
            RootCertStore::empty().add(der.clone()).ok()?;
            Certificate::from_der(&der).ok()
        });
        let certificates = certificates.collect::<Option<Vec<_>>>().unwrap_or_default();
        // Templates leave an empty key where no private authority is needed.
        ensure!(
            !certificates.is_empty() || trim(&pem).is_empty(),
            "ca.crt of the Secret is invalid: it must hold complete certificates in PEM format"
        );
        Ok(certificates
            .into_iter()
            .fold(ClientOptions::new(), ClientOptions::with_root_certificate))
    }

    /// An error of a builder, with the name of a variable where it quotes the value.
    pub fn invalid(&self, error: object_store::Error) -> anyhow::Error {
        let text = error.to_string();
        let is_quoted = |value: &str| {
            [
                format!("\"{value}\""),
                format!("'{value}'"),
                format!(": {value}."),
            ]
            .iter()
            .any(|quoted| text.contains(quoted))
        };
        match self.known.iter().find(|setting| is_quoted(&setting.value)) {
            Some(Setting { name, .. }) => anyhow!("{name} is invalid: correct or remove it"),
            None => plain(error),
        }
    }
}

fn is_like_a_credential(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let has_any = |words: &[&str]| words.iter().any(|word| name.contains(word));
    // Kubernetes adds the latter for each Service, such as one named azure-keyvault.
    has_any(&["KEY", "SECRET", "CRED", "TOKEN", "CONNECTION_STRING"])
        && !has_any(&["_PORT", "_SERVICE_HOST"])
}
