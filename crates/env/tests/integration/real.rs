//! Tests for the production threads, sockets and clocks.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use chronik_env::Env;
use chronik_env::fs::{Disk, OpenMode};
use chronik_env::net::{ListenOptions, Stream};
use chronik_env::real::{self, Options, RealDisk, RealTasks};
use chronik_env::task::{Pool, Tasks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The maximum time that a test waits for a result.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

fn start() -> (Env, Arc<RealTasks>) {
    real::env(&Options { workers: 2, sync_threads: 1, ..Options::default() }).unwrap()
}

fn thread_name() -> String {
    thread::current().name().unwrap_or_default().to_owned()
}

#[test]
fn tasks_run_on_the_requested_thread() {
    let (env, tasks) = start();
    assert_eq!(env.tasks.workers(), 2);
    let (sender, receiver) = mpsc::channel();
    let run = |name: &'static str| {
        let sender = sender.clone();
        Box::pin(async move { sender.send((name, thread_name())).unwrap() })
    };
    env.tasks.spawn_on(0, run("worker-0"));
    env.tasks.spawn_on(1, run("worker-1"));
    env.tasks.spawn_on(5, run("worker-1"));
    env.tasks.spawn_control(run("control"));
    for _ in 0..4 {
        let (expected, actual) = receiver.recv_timeout(TEST_TIMEOUT).unwrap();
        assert_eq!(expected, actual);
    }
    env.tasks.run_blocking(Box::new(move || sender.send(("blocking", thread_name())).unwrap()));
    assert!(receiver.recv_timeout(TEST_TIMEOUT).unwrap().1.starts_with("blocking-"));
    assert_eq!(tasks.run(async { thread_name() }), Some("control".to_owned()));
    tasks.shutdown();
}

#[test]
fn debug_build_panics_if_a_worker_unlinks_renames_or_syncs() {
    let calls: [fn(); 5] = [
        || drop(RealDisk.remove_file("".as_ref())),
        || drop(RealDisk.remove_dir_all("".as_ref())),
        || drop(RealDisk.rename("".as_ref(), "".as_ref())),
        || drop(RealDisk.sync_dir("/dev".as_ref())),
        || drop(RealDisk.open("/dev/null".as_ref(), OpenMode::Read).unwrap().sync_data()),
    ];
    let (_, tasks) = start();
    for call in calls {
        call();
        let (sender, panicked) = mpsc::channel();
        tasks.spawn_on(1, Box::pin(async move { sender.send(std::panic::catch_unwind(call).is_err()).unwrap() }));
        assert_eq!(panicked.recv_timeout(TEST_TIMEOUT).unwrap(), cfg!(debug_assertions));
    }
    tasks.shutdown();
}

#[test]
#[cfg(target_os = "linux")]
fn unlinked_file_that_a_worker_drops_is_closed_by_another_thread() {
    let name = format!("chronik-env-unlinked-{}", std::process::id());
    let path = std::env::temp_dir().join(&name);
    let file = RealDisk.open(&path, OpenMode::Create).unwrap();
    RealDisk.remove_file(&path).unwrap();
    let (_, tasks) = start();
    tasks.spawn_on(0, Box::pin(async move { drop(file) }));

    let list = |dir: &str| std::fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path());
    let is_open = || list("/proc/self/fd").flat_map(std::fs::read_link).any(|to| to.to_string_lossy().contains(&name));
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    while is_open() {
        assert!(std::time::Instant::now() < deadline, "the file should be closed");
        thread::yield_now();
    }
    let mut threads = list("/proc/self/task").flat_map(|task| std::fs::read_to_string(task.join("comm")));
    assert!(threads.any(|name| name == "closer\n"));
    tasks.shutdown();
}

#[test]
fn deferred_work_runs_after_the_calling_task_or_immediately_outside_of_one() {
    let (env, tasks) = start();
    let (sender, receiver) = mpsc::channel();
    let defer = move |env: &Env| {
        let deferred_sender = sender.clone();
        env.tasks.after_current_task(Box::new(move || deferred_sender.send("deferred").unwrap()));
        sender.send("caller").unwrap();
    };
    let order = || [(); 2].map(|()| receiver.recv_timeout(TEST_TIMEOUT).unwrap());
    defer(&env);
    assert_eq!(order(), ["deferred", "caller"]);
    tasks.spawn_on(0, Box::pin(async move { defer(&env) }));
    assert_eq!(order(), ["caller", "deferred"]);
    tasks.shutdown();
}

#[test]
fn concurrent_disk_work_overlaps_and_ends_before_the_call_returns() {
    let (started, changed, finished) = (Mutex::new(0), Condvar::new(), AtomicUsize::new(0));
    RealDisk.run_concurrently(&|| {
        let mut count = started.lock().unwrap();
        *count += 1;
        changed.notify_all();
        assert!(!changed.wait_timeout_while(count, TEST_TIMEOUT, |count| *count < 2).unwrap().1.timed_out());
        finished.fetch_add(1, Ordering::Relaxed);
    });
    assert_eq!(finished.into_inner(), started.into_inner().unwrap());
}

#[test]
fn busy_pool_grows_to_its_size() {
    let (env, tasks) = start();
    let gate = Arc::new(Mutex::new(()));
    let (sender, receiver) = mpsc::channel();
    let guard = gate.lock().unwrap();
    for _ in 0..20 {
        let gate = Arc::clone(&gate);
        let sender = sender.clone();
        env.tasks.run_blocking(Box::new(move || {
            sender.send(thread_name()).unwrap();
            drop(gate.lock());
        }));
    }
    let mut names = [(); 3].map(|()| receiver.recv_timeout(TEST_TIMEOUT).unwrap());
    names.sort();
    assert_eq!(names, ["blocking-0", "blocking-1", "blocking-2"]);

    drop(guard);
    tasks.shutdown();
    assert_eq!(receiver.try_iter().filter(|name| names.contains(name)).count(), 17);
}

#[test]
fn full_pools_do_not_delay_the_metadata_log() {
    let (env, tasks) = start();
    let gate = Arc::new(Mutex::new(()));
    let (sender, receiver) = mpsc::channel();
    let guard = gate.lock().unwrap();
    // Each pool must still run a job after all pools before it are blocked.
    for (pool, name) in [
        (Pool::Background, "background-"),
        (Pool::Blocking, "blocking-"),
        (Pool::NewSegments, "segments-"),
        (Pool::Replication, "replication-"),
        (Pool::Sync, "sync-"),
        (Pool::DiskCheck, "disk-check-"),
        (Pool::Metadata, "metadata-"),
    ] {
        let sender = sender.clone();
        env.tasks.run_on(pool, Box::new(move || sender.send(thread_name()).unwrap()));
        assert!(receiver.recv_timeout(TEST_TIMEOUT).unwrap().starts_with(name), "{name}");
        for _ in 0..20 {
            let gate = Arc::clone(&gate);
            env.tasks.run_on(pool, Box::new(move || drop(gate.lock())));
        }
    }
    drop(guard);
    tasks.shutdown();
}

#[test]
fn shutdown_finishes_jobs_drops_futures_and_rejects_new_work() {
    let (env, tasks) = start();
    let done = Arc::new(Mutex::new(Vec::new()));
    let (started, is_started) = mpsc::channel();
    let captured = Arc::clone(&done);
    env.tasks.spawn_on(
        0,
        Box::pin(async move {
            started.send(()).unwrap();
            std::future::pending::<()>().await;
            captured.lock().unwrap().push(1000);
        }),
    );
    is_started.recv_timeout(TEST_TIMEOUT).unwrap();
    for n in 0..100 {
        let done = Arc::clone(&done);
        env.tasks.run_blocking(Box::new(move || done.lock().unwrap().push(n)));
    }
    tasks.shutdown();
    let mut actual = done.lock().unwrap().clone();
    actual.sort_unstable();
    assert_eq!(actual, (0..100).collect::<Vec<_>>());
    assert_eq!(Arc::strong_count(&done), 1, "shutdown must drop the pending future");

    let late = Arc::clone(&done);
    env.tasks.run_blocking(Box::new(move || late.lock().unwrap().push(2000)));
    let late = Arc::clone(&done);
    env.tasks.spawn_on(0, Box::pin(async move { late.lock().unwrap().push(3000) }));
    assert_eq!(tasks.run(async {}), None);
    assert_eq!(Arc::strong_count(&done), 1, "work submitted after shutdown must be dropped");
    tasks.shutdown();
}

#[test]
fn accepted_connection_can_move_to_another_runtime() {
    let (env, tasks) = start();
    let task_env = env.clone();
    let echoed = tasks.run(async move {
        let mut listener = task_env.net.bind("127.0.0.1:0".parse().unwrap(), ListenOptions::default()).await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (mut client, incoming) = tokio::join!(task_env.net.connect(addr), listener.accept());
        let client: &mut Box<dyn Stream> = client.as_mut().unwrap();
        let incoming = incoming.unwrap();
        assert_eq!(incoming.local(), addr);
        assert_ne!(incoming.peer(), addr);
        task_env.tasks.spawn_on(
            1,
            Box::pin(async move {
                let mut stream = incoming.into_stream().unwrap();
                let mut buf = [0; 5];
                stream.read_exact(&mut buf).await.unwrap();
                stream.write_all(thread_name().as_bytes()).await.unwrap();
            }),
        );
        client.write_all(b"hello").await.unwrap();
        let mut response = String::new();
        tokio::time::timeout(TEST_TIMEOUT, client.read_to_string(&mut response)).await.unwrap().unwrap();
        // The port can be bound again immediately, even though the listener had connections.
        drop(listener);
        task_env.net.bind(addr, ListenOptions::default()).await.unwrap();
        response
    });
    assert_eq!(echoed.as_deref(), Some("worker-1"));
    tasks.shutdown();
}

#[cfg(target_os = "linux")]
#[test]
fn sendfile_sends_a_file_range() {
    use std::future::poll_fn;
    use std::io;

    use chronik_env::fs::{FileSlice, OpenMode};

    let (env, tasks) = start();
    let dir = std::env::temp_dir().join(format!("chronik-env-send-{}", std::process::id()));
    env.disk.create_dir_all(&dir).unwrap();
    // The file is larger than the socket buffers, so sending it takes several calls.
    let contents: Vec<u8> = (0..20_000_000_u32).map(|n| (n / 7) as u8).collect();
    let file = env.disk.open(&dir.join("file"), OpenMode::Create).unwrap();
    file.write_all_at(&[&contents], 0).unwrap();
    env.disk.remove_dir_all(&dir).unwrap();
    let task_env = env.clone();
    let received = tasks.run(async move {
        let mut listener = task_env.net.bind("127.0.0.1:0".parse().unwrap(), ListenOptions::default()).await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (client, incoming) = tokio::join!(task_env.net.connect(addr), listener.accept());
        let (mut client, mut stream) = (client.unwrap(), incoming.unwrap().into_stream().unwrap());
        let send = async {
            let mut bytes = FileSlice { file, offset: 1, len: contents.len() - 2, lease: Default::default() };
            while bytes.len > 0 {
                let sent = poll_fn(|cx| {
                    stream
                        .poll_send_file(cx, &bytes)
                        .expect("sendfile should be supported for a TCP socket and a real file")
                })
                .await
                .unwrap();
                (bytes.offset, bytes.len) = (bytes.offset + sent as u64, bytes.len - sent);
            }
            let past = FileSlice { len: 10, offset: contents.len() as u64, ..bytes };
            let error = poll_fn(|cx| {
                stream.poll_send_file(cx, &past).expect("sendfile should be supported for a TCP socket and a real file")
            })
            .await;
            assert_eq!(error.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            drop(stream);
        };
        let mut received = Vec::new();
        let (_, read) = tokio::join!(send, tokio::time::timeout(TEST_TIMEOUT, client.read_to_end(&mut received)));
        read.unwrap().unwrap();
        received == contents[1..contents.len() - 1]
    });
    assert_eq!(received, Some(true));
    tasks.shutdown();
}

/// Returns the number of bytes that can be written to `stream` while its peer reads nothing.
async fn write_until_blocked(stream: &mut Box<dyn Stream>) -> usize {
    let mut total = 0;
    while let Ok(written) = tokio::time::timeout(Duration::from_millis(200), stream.write(&[0; 1 << 16])).await {
        total += written.unwrap();
    }
    total
}

#[test]
fn listener_sets_buffer_sizes_of_accepted_connections() {
    let (env, tasks) = start();
    let sent_and_received = |options| {
        let task_env = env.clone();
        let both = tasks.run(async move {
            let mut listener = task_env.net.bind("127.0.0.1:0".parse().unwrap(), options).await.unwrap();
            let addr = listener.local_addr().unwrap();
            let (client, incoming) = tokio::join!(task_env.net.connect(addr), listener.accept());
            let (mut client, mut stream) = (client.unwrap(), incoming.unwrap().into_stream().unwrap());
            (write_until_blocked(&mut stream).await, write_until_blocked(&mut client).await)
        });
        both.unwrap()
    };
    let with_buffers =
        |send, receive| ListenOptions { send_buffer_bytes: send, receive_buffer_bytes: receive, backlog: None };
    let (small, large) = (Some(1 << 13), Some(1 << 20));
    let ((sent_small, _), (sent_large, _)) =
        (sent_and_received(with_buffers(small, None)), sent_and_received(with_buffers(large, None)));
    assert!(sent_small + (1 << 17) < sent_large, "{sent_small} and {sent_large} bytes");
    let ((_, small), (_, large)) =
        (sent_and_received(with_buffers(None, small)), sent_and_received(with_buffers(None, large)));
    assert!(small + (1 << 17) < large, "{small} and {large} bytes");
    tasks.shutdown();
}

#[test]
fn backlog_limits_unaccepted_connections() {
    const ATTEMPTS: usize = 10;
    let (env, tasks) = start();
    let count_connections = |backlog| {
        let task_env = env.clone();
        let count = tasks.run(async move {
            let options = ListenOptions { backlog, ..ListenOptions::default() };
            let listener = task_env.net.bind("127.0.0.1:0".parse().unwrap(), options).await.unwrap();
            let mut connections = Vec::new();
            for _ in 0..ATTEMPTS {
                let connection = task_env.net.connect(listener.local_addr().unwrap());
                if let Ok(connection) = tokio::time::timeout(Duration::from_millis(200), connection).await {
                    connections.push(connection.unwrap());
                }
            }
            connections.len()
        });
        count.unwrap()
    };
    assert!(count_connections(Some(1)) < ATTEMPTS / 2);
    assert_eq!(count_connections(None), ATTEMPTS);
    tasks.shutdown();
}

#[test]
fn binding_a_used_port_fails_with_addr_in_use() {
    let (env, tasks) = start();
    let task_env = env.clone();
    let error = tasks.run(async move {
        let listener = task_env.net.bind("127.0.0.1:0".parse().unwrap(), ListenOptions::default()).await.unwrap();
        task_env.net.bind(listener.local_addr().unwrap(), ListenOptions::default()).await.err().map(|e| e.kind())
    });
    assert_eq!(error, Some(Some(std::io::ErrorKind::AddrInUse)));
    tasks.shutdown();
}

#[test]
fn clocks_run_forward() {
    let (env, tasks) = start();
    let (wall, monotonic) = (env.clock.wall_ms(), env.clock.monotonic_ms());
    assert!(wall > 1_700_000_000_000, "the wall clock should be later than November 2023: {wall}");
    let slept = tasks.run(async { tokio::time::sleep(Duration::from_millis(5)).await });
    assert_eq!(slept, Some(()));
    assert!(env.clock.monotonic_ms() >= monotonic + 4);
    tasks.shutdown();
}
