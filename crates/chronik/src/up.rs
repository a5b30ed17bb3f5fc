//! `chronik up`: runs a local cluster, one child process per node, until SIGTERM or SIGINT.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write, stderr, stdout};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use chronik_config::HostPort;
use chronik_env::fs::{DirLock, Disk};
use chronik_env::real::{self, RealDisk, ReservedPort};
use parking_lot::Mutex;

use crate::args::Up;
use crate::demo::{DemoMarker, DemoThread};
use crate::ephemeral::EphemeralDir;
use crate::exit::Failure;
use crate::ready::{Ready, ReadyFile, ReadyNode};
use crate::secure::directory::{self, SecureDir};
use crate::{port_owner, process_lookup};

/// The default size of a new cluster. Three nodes tolerate the failure of one.
const DEFAULT_NODES: u16 = 3;
/// The largest value that `--nodes` accepts.
const MAX_NODES: u16 = 9;
/// The lock file that prevents two `chronik up` processes from running the same cluster.
const LOCK_FILE: &str = ".lock";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The default HTTP port of the first node. The other nodes use the following ports.
const FIRST_HTTP_PORT: u16 = 9644;
/// The number added to a node's client port to get its preferred inter-node port in a cluster that uses TLS.
const INTER_NODE_PORT_OFFSET: u16 = 100;
/// The subdirectory in which a secure cluster stores its certificates and credentials.
const SECURE_SUBDIR: &str = "secure";

struct Node {
    id: u16,
    address: SocketAddr,
    /// The address that the other nodes use to reach this node.
    inter_node: SocketAddr,
    http: SocketAddr,
    data_dir: PathBuf,
    log: PathBuf,
    /// The path of the `server.properties` file that enables TLS, or `None` for a plaintext cluster.
    settings: Option<PathBuf>,
}

impl Node {
    /// Builds the `chronik start` command that starts or restarts this node.
    fn command(&self, args: &Up, all: &[Node]) -> Result<Command, Failure> {
        let program = std::env::current_exe()
            .map_err(|e| Failure::Fatal(format!("cannot determine the path of the chronik executable: {e}")))?;
        let addresses: Vec<_> = all.iter().map(|node| node.inter_node.to_string()).collect();
        let mut command = Command::new(program);
        command.arg("start").arg("--data-dir").arg(&self.data_dir);
        match &self.settings {
            None => command.args(["--listen", &self.address.to_string()]),
            Some(settings) => {
                let listeners = format!("listeners=SASL_SSL://{},SSL://{}", self.address, self.inter_node);
                command.arg("--config").arg(settings);
                command.args(["--set", &listeners, "--set", &format!("advertised.{listeners}")])
            }
        };
        command.args(["--http", &self.http.to_string()]);
        command.args(["--node-id", &self.id.to_string(), "--join", &addresses.join(",")]);
        if args.ephemeral {
            command.args(["--set", "flush.mode=async", "--set", "log.dirs.reserved.bytes=0"]);
        }
        args.set.iter().for_each(|pair| {
            command.args(["--set", pair]);
        });
        Ok(command)
    }
}

/// The IDs of the running node processes, shared with the thread that stops them.
#[derive(Default)]
struct NodeProcesses {
    pids: Vec<u32>,
    /// The clients of `--demo`. They stop before the nodes, so that the consumers can leave their groups.
    demo: Option<DemoThread>,
    is_stopping: bool,
}

impl NodeProcesses {
    fn stop(&mut self) {
        self.is_stopping = true;
        if let Some(demo) = self.demo.take() {
            demo.stop();
        }
        self.pids.iter().for_each(|pid| real::stop_process(*pid));
    }

    /// Stops all nodes, including any that the user restarted manually.
    fn stop_all(&mut self, nodes: &[Node]) {
        let lock_owners = nodes.iter().filter_map(|node| process_lookup::lock_owner(&node.data_dir));
        let restarted: Vec<u32> = lock_owners.map(|(pid, _)| pid).filter(|pid| !self.pids.contains(pid)).collect();
        self.pids.extend(restarted);
        self.stop();
    }
}

pub fn run(args: &Up) -> Result<(), Failure> {
    if args.supervision.stop_with_parent {
        real::stop_with_parent();
    }
    let mut ready_file = ReadyFile::prepare(args.supervision.ready_file.as_deref())?;
    let ephemeral = args.ephemeral.then(EphemeralDir::create).transpose()?;
    let dir = ephemeral.as_ref().map_or_else(|| args.data_dir.clone(), EphemeralDir::data_dir);
    let dir = std::path::absolute(&dir).unwrap_or(dir);
    fs::create_dir_all(&dir).map_err(|e| Failure::Config(format!("{}: {e}", dir.display())))?;
    let _lock = lock(&dir)?;
    let demo = match args.demo {
        true => Some(DemoMarker::open(&dir, existing_nodes(&dir).is_some())?),
        false => DemoMarker::remove_if_unused(&dir).map(|()| None)?,
    };
    let is_secure = args.secure || dir.join(SECURE_SUBDIR).exists();
    let mut ports = Ports::default();
    let mut nodes = plan_nodes(args, &dir, is_secure, &mut ports)?;
    if is_secure {
        prepare_tls(&dir, &mut nodes)?;
    }
    let nodes = Arc::new(nodes);
    let running = Arc::new(Mutex::new(NodeProcesses::default()));
    let signal = stop_on_signal(running.clone(), nodes.clone())?;

    let started: Result<Vec<_>, _> = nodes.iter().map(|node| start(node, args, &nodes, &running)).collect();
    let mut children = started.inspect_err(|_| running.lock().stop())?;
    let secure_dir = is_secure.then(|| dir.join(SECURE_SUBDIR));
    let ready = wait_until_ready(&mut children).map_err(|index| startup_failure(&nodes[index], args));
    let announced = ready.and_then(|ready| {
        demo.map_or(Ok(()), |marker| start_demo(marker, &ready, secure_dir.as_deref(), &running))?;
        ready_file.announce(&ready, || print(&nodes, &ready, &ports.warnings, secure_dir.as_deref(), args))
    });
    if let Err(failure) = announced {
        let was_stopping = running.lock().is_stopping;
        running.lock().stop();
        children.iter_mut().for_each(|child| drop(child.wait()));
        return if was_stopping { Ok(()) } else { Err(failure) };
    }
    let uses_stdout = !ready_file.is_stdout();
    let watch = |(index, child)| watch(nodes.clone(), index, child, args, running.clone(), uses_stdout);
    let waits: Vec<_> = (0..).zip(children).map(watch).collect();
    let all_joined = waits.into_iter().map(thread::JoinHandle::join).all(|joined| joined.is_ok());
    // Wait for a signal even if all children have exited, because the user may have restarted them manually.
    if signal.join().is_err() || !all_joined {
        return Err(Failure::Fatal("a thread that monitors the nodes panicked".to_owned()));
    }
    while nodes.iter().any(|node| process_lookup::lock_owner(&node.data_dir).is_some()) {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Starts the demo, and waits until its topics and groups are ready.
fn start_demo(
    marker: DemoMarker,
    ready: &Ready,
    secure: Option<&Path>,
    running: &Mutex<NodeProcesses>,
) -> Result<(), Failure> {
    let mut running = running.lock();
    if running.is_stopping {
        return Err(Failure::Fatal("the cluster stopped before the demo started".to_owned()));
    }
    let credentials = secure.map(|dir| dir.join(directory::ADMIN_FILE));
    let (demo, wait_until_ready) = DemoThread::start(marker, ready.bootstrap_servers.clone(), credentials);
    running.demo = Some(demo);
    drop(running);
    wait_until_ready()
}

fn startup_failure(node: &Node, args: &Up) -> Failure {
    let mut message = format!("node {} failed to start; its log ends with:\n{}", node.id, last_lines(&node.log));
    if !args.ephemeral {
        message += &format!(
            "\nIf the node was removed from the cluster, or you want to discard its data and start it empty, move {} \
             elsewhere",
            node.data_dir.display()
        );
    }
    Failure::Fatal(message)
}

/// Locks the cluster directory. Fails if another process is already running this cluster.
fn lock(dir: &Path) -> Result<Box<dyn DirLock>, Failure> {
    let name = dir.display();
    let locked = RealDisk.lock(dir, LOCK_FILE).map_err(|e| Failure::Storage(format!("{name}: {e}")))?;
    locked.ok_or_else(|| {
        let owner =
            process_lookup::lock_owner(dir).map(|(pid, _)| format!(", started by process {pid}")).unwrap_or_default();
        Failure::Storage(format!(
            "the cluster in {name} is already running{owner}; use a different --data-dir to start another cluster"
        ))
    })
}

/// Returns the number of nodes to start. It cannot be lower than the number of existing nodes, because they may be
/// voters or partition leaders.
fn node_count(args: &Up, dir: &Path) -> Result<u16, Failure> {
    match (args.nodes, existing_nodes(dir)) {
        (Some(requested), Some(existing)) if requested < existing => Err(Failure::Config(format!(
            "cannot use --nodes {requested}: the cluster in {} has {existing} nodes and needs all of them; use a \
             different --data-dir to start a smaller cluster",
            dir.display()
        ))),
        (requested, existing) => Ok(requested.or(existing).unwrap_or(DEFAULT_NODES)),
    }
}

/// Returns the number of nodes of the cluster in `dir`, or `None` if the cluster is new.
fn existing_nodes(dir: &Path) -> Option<u16> {
    (1..=MAX_NODES).rev().find(|id| data_dir(dir, *id).exists())
}

fn data_dir(dir: &Path, id: u16) -> PathBuf {
    dir.join(format!("node-{id}"))
}

/// Spawns a thread that stops all nodes when this process receives SIGTERM or SIGINT.
fn stop_on_signal(
    running: Arc<Mutex<NodeProcesses>>,
    nodes: Arc<Vec<Node>>,
) -> Result<thread::JoinHandle<()>, Failure> {
    let thread_failure = |e| Failure::Fatal(format!("cannot start threads: {e}"));
    let (_, tasks) = real::env(&real::Options { workers: 1, ..real::Options::default() }).map_err(thread_failure)?;
    Ok(thread::spawn(move || {
        if let Some(Err(e)) = tasks.run(real::stop_signal()) {
            eprintln!("chronik: cannot install signal handlers: {e}");
        }
        running.lock().stop_all(&nodes);
    }))
}

/// Creates the CA, admin credentials and node certificate if they do not exist. All nodes share one certificate for
/// `localhost`. Gives each node the path of their shared `server.properties`.
fn prepare_tls(dir: &Path, nodes: &mut [Node]) -> Result<(), Failure> {
    let host_port = |address: &SocketAddr| HostPort { host: address.ip().to_string(), port: address.port() };
    let clients: Vec<_> = nodes.iter().map(|node| host_port(&node.address)).collect();
    let directory = SecureDir::open_or_create(&dir.join(SECURE_SUBDIR), &clients)?;
    let localhost = directory::with_default_port("localhost".to_owned());
    let settings = directory.path().join(directory::node_dir_name(&localhost)).join(directory::SETTINGS);
    directory.add(&[localhost])?;
    nodes.iter_mut().for_each(|node| node.settings = Some(settings.clone()));
    Ok(())
}

/// The results of choosing ports, besides the addresses.
#[derive(Default)]
struct Ports {
    /// A message for each port that was in use and had to be replaced.
    warnings: Vec<String>,
    /// The ports that the operating system chose. They stay reserved so that a node can restart on them.
    reserved: Vec<ReservedPort>,
    /// The other ports that were given to a node, so that overlapping ranges do not give one out twice.
    assigned: Vec<SocketAddr>,
}

/// Assigns each node its ports. Unless a first port is 0, they are the same on every start if they are free.
fn plan_nodes(args: &Up, dir: &Path, is_secure: bool, ports: &mut Ports) -> Result<Vec<Node>, Failure> {
    let count = node_count(args, dir)?;
    let unless_any_port = |port| if args.port == 0 { 0 } else { port };
    let mut allocate = |first| match first {
        0 => (0..count).map(|_| reserve_port(&mut ports.reserved)).collect(),
        _ => allocate_ports(first, count, ports),
    };
    let listen = allocate(args.port)?;
    let first_inter_node = unless_any_port(args.port.saturating_add(INTER_NODE_PORT_OFFSET));
    let inter_node = if is_secure { allocate(first_inter_node)? } else { listen.clone() };
    let http = allocate(args.http_port.unwrap_or(unless_any_port(FIRST_HTTP_PORT)))?;
    let nodes = (1..=count).zip(listen).zip(inter_node).zip(http).map(|(((id, address), inter_node), http)| {
        let log = dir.join(format!("node-{id}.log"));
        Node { id, address, inter_node, http, data_dir: data_dir(dir, id), log, settings: None }
    });
    Ok(nodes.collect())
}

fn reserve_port(reserved: &mut Vec<ReservedPort>) -> Result<SocketAddr, Failure> {
    let port = ReservedPort::on_loopback().map_err(|e| Failure::Fatal(format!("cannot find a free port: {e}")))?;
    Ok(reserved.push_mut(port).address)
}

/// Returns `count` consecutive loopback ports starting at `first`. Each port that is in use is replaced by the next
/// free port after the range, with a warning.
fn allocate_ports(first: u16, count: u16, ports: &mut Ports) -> Result<Vec<SocketAddr>, Failure> {
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let no_free_port = || Failure::Config(format!("not enough free ports at or above {first}; choose a lower port"));
    let end = first.checked_add(count).ok_or_else(no_free_port)?;
    let is_free = |address: &SocketAddr| !ports.assigned.contains(address) && real::can_bind(*address);
    let mut spare = (end..=u16::MAX).map(at).filter(is_free);
    let choose = |address| {
        if is_free(&address) {
            return Ok(address);
        }
        let replacement = spare.next().ok_or_else(no_free_port)?;
        let owner = port_owner::owner_of(address.port()).map(|(pid, name)| format!(" by {name} (pid {pid})"));
        let owner = owner.unwrap_or_default();
        ports.warnings.push(format!("{address} is already in use{owner}; using {replacement} instead"));
        Ok(replacement)
    };
    let chosen = (first..end).map(at).map(choose).collect::<Result<Vec<_>, Failure>>()?;
    ports.assigned.extend(&chosen);
    Ok(chosen)
}

fn start(node: &Node, args: &Up, all: &[Node], running: &Mutex<NodeProcesses>) -> Result<Child, Failure> {
    use std::os::unix::process::CommandExt;

    let log = File::options().create(true).append(true).open(&node.log);
    let log = log.map_err(|e| Failure::Config(format!("{}: {e}", node.log.display())))?;
    let mut command = node.command(args, all)?;
    command.args(["--stop-with-parent", "--ready-file", "-"]);
    // Each node gets its own process group, so Ctrl-C reaches only this process, which then stops the nodes.
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).process_group(0);
    let mut running = running.lock();
    let child = command.spawn().map_err(|e| Failure::Fatal(format!("cannot start node {}: {e}", node.id)))?;
    running.pids.push(child.id());
    if running.is_stopping {
        running.stop();
    }
    Ok(child)
}

/// Waits until all nodes are ready, or returns the index of the first node that exits before it is ready. It returns
/// early because the remaining nodes might wait for the failed one forever.
fn wait_until_ready(children: &mut [Child]) -> Result<Ready, usize> {
    let (sender, receiver) = mpsc::sync_channel(children.len());
    for (index, child) in children.iter_mut().enumerate() {
        let output = child.stdout.take();
        let sender = sender.clone();
        thread::spawn(move || {
            let line = output.and_then(|output| BufReader::new(output).lines().next()?.ok());
            let ready = line.and_then(|line| serde_json::from_str::<Ready>(&line).ok());
            // A send error is ignored: it only means that another node failed to start and the caller has stopped
            // waiting.
            let _ = sender.send(ready.map(|ready| (index, ready)).ok_or(index));
        });
    }
    let members: BTreeMap<_, _> = receiver.iter().take(children.len()).collect::<Result<_, _>>()?;
    Ok(Ready::of_cluster(members.into_values().collect()))
}

fn last_lines(log: &Path) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(5)..].join("\n")
}

fn print(
    nodes: &[Node],
    ready: &Ready,
    port_warnings: &[String],
    secure: Option<&Path>,
    args: &Up,
) -> std::io::Result<()> {
    let addresses: Vec<_> = nodes.iter().map(|node| node.address.to_string()).collect();
    let mut out = stdout().lock();
    let count = if nodes.len() == 1 { "1 node is".to_owned() } else { format!("{} nodes are", nodes.len()) };
    let demo = if args.demo { ", with demo topics, producers and consumers" } else { "" };
    writeln!(out, "Chronik {}: {count} ready{demo}", env!("CARGO_PKG_VERSION"))?;
    writeln!(out, "  bootstrap.servers  {}", addresses.join(","))?;
    if let Some(url) = ready.nodes.iter().find_map(|node| node.http_url.as_ref()) {
        let login = secure.map(|dir| {
            let file = dir.join(directory::KCAT_FILE);
            format!("  (log in as {}, with the sasl.password in {})", directory::ADMIN_USER, file.display())
        });
        writeln!(out, "  web console        {url}{}", login.unwrap_or_default())?;
    }
    for (Node { id, address, log, .. }, ReadyNode { pid, http_url, .. }) in nodes.iter().zip(&ready.nodes) {
        let metrics = http_url.as_ref().map(|url| format!("{url}metrics  ")).unwrap_or_default();
        writeln!(out, "  node {id}  {address}  pid {pid}  {metrics}{}", log.display())?;
    }
    for line in port_warnings {
        writeln!(out, "  {line}")?;
    }
    let bootstrap = addresses.join(",");
    match secure.map(|dir| {
        [directory::ADMIN_FILE, directory::KCAT_FILE].map(|name| shell_quote(&dir.join(name).to_string_lossy()))
    }) {
        None => writeln!(out, "To use chronik commands with this cluster: export CHRONIK_BOOTSTRAP={bootstrap}")?,
        Some([admin, kcat]) => {
            writeln!(out, "Clients must use TLS and authenticate. To connect as the admin user:")?;
            writeln!(out, "  chronik topic list -b {bootstrap} --profile {admin}")?;
            writeln!(out, "  kcat -F {kcat} -b {bootstrap} -L")?;
            writeln!(
                out,
                "To use chronik commands with this cluster: export CHRONIK_BOOTSTRAP={bootstrap} \
                 CHRONIK_PROFILE={admin}"
            )?;
        }
    }
    let data = if args.ephemeral { "deleted on exit" } else { "kept for the next start" };
    writeln!(out, "Press Ctrl-C to stop the nodes. Their data is {data}.")?;
    out.flush()
}

/// Spawns a thread that waits for a node to exit and, unless the cluster is stopping, prints the command to restart it.
fn watch(
    nodes: Arc<Vec<Node>>,
    index: usize,
    mut child: Child,
    args: &Up,
    running: Arc<Mutex<NodeProcesses>>,
    uses_stdout: bool,
) -> thread::JoinHandle<()> {
    let restart_command = nodes[index].command(args, &nodes).map(|command| shell_command_line(&command));
    thread::spawn(move || {
        let exit = child.wait();
        if !running.lock().is_stopping {
            let exit_status = exit.map_or_else(|e| e.to_string(), |status| status.to_string());
            let id = nodes[index].id;
            let restart_command = restart_command.unwrap_or_default();
            let out: &mut dyn Write = if uses_stdout { &mut stdout() } else { &mut stderr() };
            // The other nodes keep running even if the stream is closed.
            let _ = writeln!(out, "node {id} exited: {exit_status}\n  start it again with: {restart_command}");
        }
    })
}

/// Formats a command so that it can be pasted into a POSIX shell.
fn shell_command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| shell_quote(&word.to_string_lossy())).collect::<Vec<_>>().join(" ")
}

/// Quotes an argument for a POSIX shell if it is empty or contains special characters.
fn shell_quote(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    match !word.is_empty() && word.chars().all(plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_quoted_for_the_shell() {
        let mut command = Command::new("/usr/bin/chronik");
        command.args(["start", "--data-dir", "/my data/it's", "--set", "a=b"]);
        assert_eq!(shell_command_line(&command), r"/usr/bin/chronik start --data-dir '/my data/it'\''s' --set a=b");
    }
}
