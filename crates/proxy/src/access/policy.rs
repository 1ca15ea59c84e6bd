//! Decides which policy is in force: the mounted one if it is valid, or else the last valid one.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rivven_broker_client::access::{self, Mode, Policy, Status};
use rivven_broker_client::scram::Key;
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::files;

const SAVED: &str = "last-valid-access.json";
/// The limit of a Secret.
const MAX_BYTES: u64 = 1 << 20;
const INTERVAL: Duration = Duration::from_millis(250);
/// File times are coarse, so a younger file can change again without getting a new time.
const SETTLED: Duration = Duration::from_secs(1);

/// The default has no users, and so refuses everybody.
#[derive(Clone, Default)]
pub(crate) struct InForce {
    pub(super) policy: Arc<Policy>,
    pub(super) key: Key,
    pub(super) status: Status,
}

/// The inode, size and time of a file.
type Stamp = (u64, u64, SystemTime);

pub(crate) struct PolicyFile {
    mounted: PathBuf,
    saved: PathBuf,
    stamp: Option<Stamp>,
    current: watch::Sender<Arc<InForce>>,
}

impl PolicyFile {
    pub(crate) fn load(mounted: PathBuf, state_dir: &Path) -> Self {
        let saved = state_dir.join(SAVED);
        let earlier = read(&saved).and_then(|content| parse(&content));
        let mut file = Self {
            mounted,
            saved,
            stamp: None,
            current: watch::Sender::new(Arc::new(earlier.unwrap_or_default())),
        };
        file.check();
        file
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<InForce>> {
        self.current.subscribe()
    }

    pub(crate) async fn watch(mut self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.check();
        }
    }

    fn check(&mut self) {
        let stamp = stamp(&self.mounted);
        if stamp.is_some() && stamp == self.stamp {
            return;
        }
        let content = read(&self.mounted);
        // A failed read is repeated: the proxy may only have been out of descriptors.
        self.stamp = stamp.filter(|_| content.is_ok());
        if let Err(error) = content.and_then(|content| self.adopt(&content)) {
            self.report(format!("{} {error}", self.mounted.display()));
        }
    }

    fn adopt(&self, content: &[u8]) -> Result<(), String> {
        let (status, hash) = (self.current.borrow().status.clone(), access::hash(content));
        if status.error.is_none() && status.policy.as_ref() == Some(&hash) {
            return Ok(());
        }
        let next = parse(content)?;
        let (mode, audit_rules) = (next.policy.mode, next.status.audit_rules);
        info!(
            policy = hash,
            ?mode,
            audit_rules,
            "using the mounted access policy"
        );
        if let Err(error) = files::replace(&self.saved, content) {
            let path = self.saved.display();
            warn!("cannot write {path}, so a restart needs a valid access policy: {error}");
        }
        self.current.send_replace(Arc::new(next));
        Ok(())
    }

    fn report(&self, error: String) {
        let mut kept = InForce::clone(&self.current.borrow());
        if kept.status.error.as_ref() == Some(&error) {
            return;
        }
        if kept.status.policy.is_some() {
            warn!("{error}: correct it. The last valid access policy stays in force");
        } else {
            warn!("{error}: correct it. Until then, every client is refused");
        }
        kept.status.error = Some(error);
        self.current.send_replace(Arc::new(kept));
    }
}

fn stamp(path: &Path) -> Option<Stamp> {
    let file = fs::metadata(path).ok()?;
    let modified = file.modified().ok()?;
    (modified.elapsed().ok()? > SETTLED).then_some((file.ino(), file.len(), modified))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut content))
        .map_err(|error| format!("cannot be read: {error}"))?;
    Ok(content)
}

fn parse(content: &[u8]) -> Result<InForce, String> {
    if content.len() as u64 > MAX_BYTES {
        return Err("is larger than 1 MiB".to_owned());
    }
    // The parser's own message can quote a secret, and anybody can read the status.
    let mut policy: Policy = serde_json::from_slice(content).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        format!("is not a valid access policy at line {line}, column {column}")
    })?;
    if policy.key.is_empty() {
        return Err("has an empty key".to_owned());
    }
    let mut status = Status::default();
    (status.policy, status.mode) = (Some(access::hash(content)), policy.mode);
    status.audit_rules = policy.audit_rules && !policy.rules && policy.mode == Mode::Enforce;
    policy.rules |= status.audit_rules;
    Ok(InForce {
        key: Sha256::digest(&policy.key).into(),
        policy: Arc::new(policy),
        status,
    })
}
