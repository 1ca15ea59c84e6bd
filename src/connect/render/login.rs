//! Gives a worker its login. `rivven-worker` logs in by itself. Other workers cannot, so they connect to
//! a forwarder in their pod, which adds TLS and the login.

use k8s_openapi::api::core::v1::{Container, ResourceRequirements};
use rivven_fsm::connect::is_job;

use super::input::TLS_DIR;
use super::tls::WorkerTls;
use crate::annotations;
use crate::k8s::container::{self, amounts, has_cpu_limit};
use crate::k8s::pod_spec::{LOGIN_DIR, Template, push};
use crate::k8s::volume;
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
    /// Adds the login to the pod of a worker.
    pub(crate) fn add(
        &self,
        pod: &mut Template,
        (connect, index): (&str, u32),
        broker: &str,
        tls: Option<&WorkerTls>,
    ) {
        // A worker substitutes variables in its config, so the password must not be one.
        if let Some(variables) = &mut pod.main.env {
            variables.retain(|variable| variable.name != PASSWORD_KEY);
        }
        let volume = volume::login(&names::worker(connect, index), PASSWORD_KEY);
        if let Some(image) = &self.forwarder {
            let mut container = self.forwarder(image, &pod.main, broker, tls);
            push(&mut pod.spec.volumes, volume);
            if is_job(index) {
                // A Job ends only if the kubelet stops the forwarder.
                container.restart_policy = Some("Always".into());
                push(&mut pod.spec.init_containers, container);
            } else {
                pod.spec.containers.push(container);
            }
        } else {
            pod.add_login(&self.username, volume);
        }
        pod.annotate(annotations::TEMPLATE, &pod.hash());
    }

    fn forwarder(
        &self,
        image: &str,
        worker: &Container,
        broker: &str,
        tls: Option<&WorkerTls>,
    ) -> Container {
        let mut args = vec![
            "forward".to_owned(),
            format!("--listen={FORWARDER_ADDRESS}"),
            format!("--broker={broker}"),
            format!("--username={}", self.username),
            format!("--password-file={LOGIN_DIR}/{}", names::PASSWORD_KEY),
        ];
        let mut mounts = vec![volume::read_only(volume::LOGIN, LOGIN_DIR)];
        if let Some(tls) = tls {
            // Even if the file is missing, because the forwarder sends plaintext without this flag.
            args.push(format!("--ca={TLS_DIR}/ca.crt"));
            let files = [("cert", "tls.crt"), ("key", "tls.key")];
            let files = files
                .into_iter()
                .filter(|(_, key)| tls.files.contains(*key));
            args.extend(files.map(|(flag, key)| format!("--{flag}={TLS_DIR}/{key}")));
            args.extend(
                tls.server_name
                    .iter()
                    .map(|name| format!("--server-name={name}")),
            );
            mounts.push(volume::read_only("tls", TLS_DIR));
        }
        Container {
            command: Some(vec!["/rivven-proxy".into()]),
            args: Some(args),
            volume_mounts: Some(mounts),
            resources: Some(ResourceRequirements {
                requests: Some(amounts(Some("10m"), "16Mi")),
                limits: Some(amounts(has_cpu_limit(worker).then_some("500m"), "64Mi")),
                claims: None,
            }),
            ..container::restricted(names::FORWARDER_CONTAINER, image)
        }
    }
}
