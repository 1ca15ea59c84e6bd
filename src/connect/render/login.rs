//! Gives a worker its login. `rivven-worker` logs in by itself. Other workers cannot, so they connect to
//! a forwarder in their pod, which adds TLS and the login.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::input::TLS_DIR;
use crate::k8s::metadata::hash;
use crate::k8s::pod_spec::{self, LOGIN_DIR, push};
use crate::names;

/// The key of the password in a worker's Secret.
pub(crate) const PASSWORD_KEY: &str = "RIVVEN_LOGIN_PASSWORD";
pub(crate) const FORWARDER_ADDRESS: &str = "127.0.0.1:19292";

pub(crate) struct Login {
    pub username: String,
    pub password: String,
    /// The image of the forwarder, if the worker needs one.
    pub forwarder: Option<String>,
}

impl Login {
    /// Adds the login to a worker's Deployment or Job. `tls` has the keys of its certificate's Secret.
    pub(crate) fn add(&self, worker: &mut Value, broker: &str, tls: Option<&BTreeSet<String>>) {
        let (secret, is_job) = (worker["metadata"]["name"].clone(), worker["kind"] == "Job");
        let template = &mut worker["spec"]["template"];
        let pod = &mut template["spec"];
        // A worker substitutes variables in its config, so the password must not be one.
        if let Some(variables) = pod["containers"][0]["env"].as_array_mut() {
            variables.retain(|variable| variable["name"] != PASSWORD_KEY);
        }
        let volume = pod_spec::login_volume(secret.as_str().unwrap_or_default(), PASSWORD_KEY);
        if let Some(image) = &self.forwarder {
            let mut container = self.forwarder(image, &pod["containers"][0], broker, tls);
            push(&mut pod["volumes"], volume);
            if is_job {
                // A Job ends only if the kubelet stops the forwarder.
                container["restartPolicy"] = json!("Always");
                push(&mut pod["initContainers"], container);
            } else {
                push(&mut pod["containers"], container);
            }
        } else {
            pod_spec::add_login(pod, &self.username, volume);
        }
        let own = hash(&[template.to_string().as_bytes()]);
        template["metadata"]["annotations"][names::TEMPLATE] = json!(own);
    }

    fn forwarder(
        &self,
        image: &str,
        worker: &Value,
        broker: &str,
        tls: Option<&BTreeSet<String>>,
    ) -> Value {
        let mut args = vec![
            "forward".to_owned(),
            format!("--listen={FORWARDER_ADDRESS}"),
            format!("--broker={broker}"),
            format!("--username={}", self.username),
            format!("--password-file={LOGIN_DIR}/{}", names::PASSWORD_KEY),
        ];
        let mut mounts = vec![json!({ "name": "login", "mountPath": LOGIN_DIR, "readOnly": true })];
        if let Some(keys) = tls {
            let files = [("ca", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")];
            let files = files.into_iter().filter(|(_, key)| keys.contains(*key));
            args.extend(files.map(|(flag, key)| format!("--{flag}={TLS_DIR}/{key}")));
            mounts.push(json!({ "name": "tls", "mountPath": TLS_DIR, "readOnly": true }));
        }
        let mut resources = json!({ "requests": { "cpu": "10m", "memory": "16Mi" }, "limits": { "memory": "64Mi" } });
        // A quota that demands a CPU limit of the worker demands one of every container.
        if !worker["resources"]["limits"]["cpu"].is_null() {
            resources["limits"]["cpu"] = json!("500m");
        }
        json!({
            "name": "forwarder",
            "image": image,
            "command": ["/rivven-proxy"],
            "args": args,
            "volumeMounts": mounts,
            "resources": resources,
            "securityContext": worker["securityContext"],
            "terminationMessagePolicy": "FallbackToLogsOnError",
        })
    }
}
