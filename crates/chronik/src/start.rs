//! `chronik start`: a broker until SIGTERM or SIGINT.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use chronik_broker::{Broker, DataDirError, REJOIN, StartError};
use chronik_env::real;
use tracing::{info, warn};

use crate::args::Start;
use crate::ephemeral::Ephemeral;
use crate::exit::Failure;
use crate::secure::token;
use crate::{banner, holder, logging, port_owner, settings};

pub fn run(args: &Start) -> Result<(), Failure> {
    let began = Instant::now();
    if args.stop_with_parent {
        real::stop_with_parent();
    }
    let ephemeral = args.ephemeral.then(Ephemeral::create).transpose()?;
    let ephemeral_dir = ephemeral.as_ref().map(Ephemeral::data_dir);
    if let Some(token) = args.join.as_ref().filter(|nodes| token::is_given(nodes)) {
        token::keep(token, &settings::data_dir(args, ephemeral_dir.as_deref())?)?;
    }
    let resolved = settings::resolve(args, ephemeral_dir.as_deref())?;
    let log = Arc::new(logging::start());
    for warning in &resolved.warnings {
        warn!("{warning}");
    }
    let open_files = real::raise_open_file_limit();
    info!(version = env!("CARGO_PKG_VERSION"), open_files, "starting");
    let (env, tasks) =
        real::env(&real::Options::default()).map_err(|e| Failure::Fatal(format!("cannot start threads: {e}")))?;
    let settings::Resolved { settings, config, .. } = resolved;
    let served = tasks.run(async move {
        let no_signals = |e| Failure::Fatal(format!("cannot wait for signals: {e}"));
        let mut signal = std::pin::pin!(real::stop_signal());
        let broker: Arc<Broker> = tokio::select! {
            biased;
            signal = &mut signal => {
                let signal = signal.map_err(no_signals)?;
                info!("stopping on {signal:?} before the start is over");
                return Ok(Stopped::WhileStarting);
            }
            started = Broker::start(env, log, settings, config.clone()) => started.map_err(failure)?,
        };
        let listeners =
            config.listeners.iter().zip(broker.addresses()).filter(|(listener, _)| !listener.authenticates());
        for (_, address) in listeners.filter(|(_, address)| !address.ip().is_loopback()) {
            warn!("whoever reaches {address} may read and change everything: there is no authentication");
        }
        // Kafka's words, for which Testcontainers and others wait.
        info!("Transitioning from RECOVERY to RUNNING");
        // Nobody may be reading it.
        let _ = banner::print(&broker, &config, began.elapsed().as_millis() as u64);
        // Not within the log's line, which is not looked at where nobody wants it.
        let wrong = tokio::select! {
            biased;
            signal = signal => {
                info!("stopping on {:?}", signal.map_err(no_signals)?);
                None
            }
            reason = broker.wrong() => Some(reason),
            () = broker.disk_failed() => None,
        };
        broker.shutdown().await;
        if let Some(reason) = wrong {
            Err(Failure::Storage(format!("{reason}. {REJOIN}")))
        } else if broker.has_failed() {
            Err(Failure::Storage("the data directory failed; see the log".into()))
        } else {
            Ok(Stopped::Serving)
        }
    });
    // A recovery may have long to go. It ends with the process, as in a crash; a directory that is to go has none.
    if ephemeral.is_some() || !matches!(served, Some(Ok(Stopped::WhileStarting))) {
        tasks.shutdown();
    }
    drop(ephemeral);
    match served {
        Some(stopped) => stopped.map(|_| ()),
        None => Err(Failure::Fatal("the control plane ended unexpectedly; see the log".into())),
    }
}

/// What a signal ended.
enum Stopped {
    WhileStarting,
    Serving,
}

pub fn failure(e: StartError) -> Failure {
    match &e {
        StartError::Bind { key, address, source } if source.kind() == ErrorKind::AddrInUse => {
            let flag = if *key == "listeners" { "--listen" } else { "--http" };
            let port = address.rsplit(':').next().and_then(|p| p.parse().ok());
            let owner = port
                .and_then(port_owner::owner_of)
                .map(|(pid, name)| format!(" by {name} (pid {pid})"))
                .unwrap_or_default();
            Failure::Fatal(format!("{address} is taken{owner}; choose another with {flag} HOST:PORT"))
        }
        StartError::DataDir(DataDirError::Locked { dir }) => {
            let told = holder::of_directory(Path::new(dir)).map(|(pid, name)| {
                format!("data directory {dir} is in use by {name} (pid {pid}); --data-dir names another")
            });
            Failure::Storage(told.unwrap_or_else(|| e.to_string()))
        }
        // What a setting names is not there, or not what it is for.
        StartError::InitialTopic { .. }
        | StartError::InitialUser { .. }
        | StartError::Address { .. }
        | StartError::Tls { .. }
        | StartError::Jwks { .. }
        | StartError::UnmappedNode { .. }
        | StartError::OrdinaryNode { .. }
        | StartError::AnonymousNodes { .. }
        | StartError::DataDir(
            DataDirError::NotAClusterId(_)
            | DataDirError::Missing { .. }
            | DataDirError::NotEmpty { .. }
            | DataDirError::OtherCluster { .. }
            | DataDirError::OtherNode { .. },
        ) => Failure::Config(e.to_string()),
        StartError::DataDir(DataDirError::Io { source, .. })
            if matches!(source.kind(), ErrorKind::AlreadyExists | ErrorKind::NotADirectory) =>
        {
            Failure::Config(e.to_string())
        }
        StartError::Bind { .. } | StartError::Cluster(_) | StartError::Register(_) | StartError::Epochs(_) => {
            Failure::Fatal(e.to_string())
        }
        StartError::DataDir(_)
        | StartError::GivenUp(_)
        | StartError::Metadata(_)
        | StartError::MetadataLog(_)
        | StartError::MetadataDamaged(_)
        | StartError::MetadataBehind { .. }
        | StartError::Checkpoint(_)
        | StartError::Recovery(_) => Failure::Storage(e.to_string()),
    }
}
