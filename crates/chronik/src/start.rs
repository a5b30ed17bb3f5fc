//! `chronik start`: runs a broker until it receives SIGTERM or SIGINT.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use chronik_broker::{Broker, DataDirError, StartError};
use chronik_env::real;
use tracing::{error, info, warn};

use crate::args::{Run, VERSION};
use crate::ephemeral::EphemeralDir;
use crate::exit::{Failure, INTERNAL_ERROR_CODE};
use crate::ready::{Ready, ReadyFile};
use crate::secure::token;
use crate::{banner, logging, port_owner, process_lookup, settings};

pub fn run(Run { start: args, supervision }: &Run) -> Result<(), Failure> {
    let started_at = Instant::now();
    if supervision.stop_with_parent {
        real::stop_with_parent();
    }
    let mut ready_file = ReadyFile::prepare(supervision.ready_file.as_deref())?;
    let ephemeral = args.ephemeral.then(EphemeralDir::create).transpose()?;
    let ephemeral_dir = ephemeral.as_ref().map(EphemeralDir::data_dir);
    if let Some(token) = args.join.as_ref().filter(|value| token::is_token(value)) {
        token::install(token, &settings::data_dir(args, ephemeral_dir.as_deref())?)?;
    }
    let resolved = settings::resolve(args, ephemeral_dir.as_deref())?;
    let log = Arc::new(logging::init().map_err(Failure::Config)?);
    exit_on_panic();
    for warning in &resolved.warnings {
        warn!("{warning}");
    }
    let open_files = real::raise_open_file_limit();
    info!(version = VERSION, open_files, memory_limit_bytes = resolved.config.memory_limit_bytes, "starting broker");
    let settings::ResolvedSettings { settings, config, .. } = resolved;
    let [workers, sync, replication, background] = config.thread_counts;
    let default = real::Options::default();
    let threads = real::Options {
        workers: workers.unwrap_or(default.workers),
        sync_threads: sync.unwrap_or(default.sync_threads),
        replication_threads: replication.unwrap_or(default.replication_threads),
        background_threads: background.unwrap_or(default.background_threads),
    };
    let (env, tasks) = real::env(&threads).map_err(|e| Failure::Fatal(format!("cannot start threads: {e}")))?;
    let result = tasks.run(async move {
        let signal_failure = |e| Failure::Fatal(format!("cannot install signal handlers: {e}"));
        let mut signal = std::pin::pin!(real::stop_signal());
        let broker: Arc<Broker> = tokio::select! {
            biased;
            signal = &mut signal => {
                let signal = signal.map_err(signal_failure)?;
                info!("received {signal:?} during startup; stopping");
                return Ok(StopPhase::Starting);
            }
            started = Broker::start(env, log, settings, config.clone()) => started.map_err(to_failure)?,
        };
        broker.serve_http(|gateway| match gateway.config().is_http_api_enabled {
            true => chronik_http_api::routes(gateway).fallback_service(chronik_console::routes()),
            false => chronik_http_api::routes(gateway),
        });
        let listeners =
            config.listeners.iter().zip(broker.addresses()).filter(|(listener, _)| !listener.authenticates());
        for (_, address) in listeners.filter(|(_, address)| !address.ip().is_loopback()) {
            warn!(
                "listener {address} has no authentication: any host that can reach it can connect as User:ANONYMOUS \
                 and, unless ACLs forbid it, read and modify all data"
            );
        }
        // Testcontainers and similar tools wait for this exact Kafka log message.
        info!("Transitioning from RECOVERY to RUNNING");
        let ready = Ready::of_broker(&broker, &config);
        let startup_ms = started_at.elapsed().as_millis() as u64;
        if let Err(failure) = ready_file.announce(&ready, || banner::print(&ready, &config, startup_ms)) {
            broker.shutdown().await;
            return Err(failure);
        }
        // Wait for a stop signal or a fatal broker error.
        let fatal_reason = tokio::select! {
            biased;
            signal = signal => {
                info!("received {:?}; shutting down", signal.map_err(signal_failure)?);
                None
            }
            reason = broker.wait_for_fatal_error() => Some(reason),
            () = broker.wait_for_disk_failure() => None,
        };
        broker.shutdown().await;
        if let Some(reason) = fatal_reason {
            Err(Failure::Storage(reason))
        } else if broker.has_failed() {
            Err(Failure::Storage(
                "the broker stopped because its data directory failed; see the log for the cause".into(),
            ))
        } else {
            Ok(StopPhase::Serving)
        }
    });
    // Log recovery can take a long time, so a stop during startup does not wait for it and is treated like a crash. An
    // ephemeral broker has nothing to recover, and its tasks must stop before its directory is deleted.
    if ephemeral.is_some() || !matches!(result, Some(Ok(StopPhase::Starting))) {
        tasks.shutdown();
    }
    drop(ephemeral);
    match result {
        Some(stopped) => stopped.map(|_| ()),
        None => Err(Failure::Fatal("the broker's main task exited unexpectedly; see the log for details".into())),
    }
}

/// Makes a panic on any thread end the process (`docs/decisions/operations.md`). The thread does not unwind, so it
/// keeps its locks and no other thread sees the state that it was changing. The next start recovers as after a crash.
fn exit_on_panic() {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        error!(
            thread = std::thread::current().name(),
            location = panic.location().map(ToString::to_string),
            cause = panic.payload_as_str(),
            "stopping because of an internal error; restart the node, and report this message as a bug"
        );
        std::process::exit(INTERNAL_ERROR_CODE);
    }));
}

/// The phase that the broker was in when it was stopped.
enum StopPhase {
    Starting,
    Serving,
}

pub fn to_failure(e: StartError) -> Failure {
    match &e {
        StartError::Bind { key, address, source } if source.kind() == ErrorKind::AddrInUse => {
            let flag = if *key == "listeners" { "--listen" } else { "--http" };
            let port = address.rsplit(':').next().and_then(|p| p.parse().ok());
            let owner = port
                .and_then(port_owner::owner_of)
                .map(|(pid, name)| format!(" by {name} (pid {pid})"))
                .unwrap_or_default();
            Failure::Fatal(format!("address {address} is already in use{owner}; choose another with {flag} HOST:PORT"))
        }
        StartError::DataDir(DataDirError::Locked { dir }) => {
            let message = process_lookup::lock_owner(Path::new(dir)).map(|(pid, name)| {
                format!("data directory {dir} is in use by {name} (pid {pid}); choose another with --data-dir")
            });
            Failure::Storage(message.unwrap_or_else(|| e.to_string()))
        }
        // These errors mean that a setting refers to something missing or unsuitable.
        StartError::InitialTopic { .. }
        | StartError::FeatureLevel(_)
        | StartError::UnknownFeatureLevel(_)
        | StartError::InitialUser { .. }
        | StartError::Address { .. }
        | StartError::Tls { .. }
        | StartError::Jwks { .. }
        | StartError::UnmappedNodeCertificate { .. }
        | StartError::NodeNotSuperUser { .. }
        | StartError::NodeLockedOut { .. }
        | StartError::UnauthenticatedNodeListener { .. }
        | StartError::DataDir(
            DataDirError::InvalidClusterId(_)
            | DataDirError::Missing { .. }
            | DataDirError::NotEmpty { .. }
            | DataDirError::ClusterIdMismatch { .. }
            | DataDirError::NodeIdMismatch { .. },
        ) => Failure::Config(e.to_string()),
        StartError::DataDir(DataDirError::Io { source, .. })
            if matches!(source.kind(), ErrorKind::AlreadyExists | ErrorKind::NotADirectory) =>
        {
            Failure::Config(e.to_string())
        }
        StartError::Bind { .. } | StartError::Cluster(_) | StartError::Register(_) | StartError::LeaderEpochBump(_) => {
            Failure::Fatal(e.to_string())
        }
        StartError::DataDir(_)
        | StartError::RemovedFromCluster(_)
        | StartError::Metadata(_)
        | StartError::MetadataLog(_)
        | StartError::MetadataCorrupt(_)
        | StartError::MetadataBehind { .. }
        | StartError::Checkpoint(_)
        | StartError::Recovery(_) => Failure::Storage(e.to_string()),
    }
}
