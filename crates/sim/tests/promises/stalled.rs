//! Connections that stop in the middle of a frame, wait for long, do not read their answers, or end.

use std::time::Duration;

use crate::client::{
    Client, disk, fetch_frame, fetch_request, numbered, produce_all_frame, produce_frame, quota_frame,
};
use bytes::Bytes;
use chronik_env::net::Stream;
use chronik_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use chronik_protocol::messages::{ApiVersionsRequest, CreatePartitionsRequest};
use chronik_protocol::request;
use chronik_sim::cluster::Options;
use chronik_sim::lone::{simulate, simulate_slow};
use chronik_sim::script::{self, Brokers};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

/// Half a frame takes all the memory there is for requests.
const LITTLE_MEMORY: (&str, &str) = ("queued.max.request.bytes", "100000");
const IDLE_AFTER_30_S: (&str, &str) = ("connections.max.idle.ms", "30000");
/// More questions than the network and the broker hold the answers to.
const ASKED: usize = 8_000;
/// Longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(100);

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn large_frame() -> Bytes {
    produce_frame("t", &"x".repeat(200_000))
}

/// It may come in one read.
fn small_frame() -> Bytes {
    produce_frame("t", &"x".repeat(60_000))
}

fn question() -> Bytes {
    request::encode(&ApiVersionsRequest::default(), 0, 1, "raw").expect("a request")
}

async fn write(stream: &mut dyn Stream, bytes: &[u8]) {
    stream.write_all(bytes).await.expect("a connection");
    stream.flush().await.expect("a connection");
}

/// Whether an answer comes; else the connection ends.
async fn is_answered(stream: &mut dyn Stream) -> bool {
    let answer = async {
        let length = stream.read_i32().await?;
        stream.read_exact(&mut vec![0; length as usize]).await
    };
    timeout(PATIENCE, answer).await.expect("an answer or an end").is_ok()
}

/// Clients that send this and then nothing take all the memory for requests, until one of them is not waited for any longer.
fn make_others_wait(clients: usize, sent: impl Fn() -> Vec<u8> + 'static) {
    simulate(&disk(), &[LITTLE_MEMORY], async move |lone| {
        let mut other = Client::of(&lone).await;
        other.create("t", &[]).await;
        let mut stalled = Vec::new();
        for _ in 0..clients {
            let mut stream = lone.dial().await;
            // It may not be read to its end.
            let _ = timeout(seconds(1), write(&mut *stream, &sent())).await;
            stalled.push(stream);
        }
        let began = Instant::now();
        assert_eq!(other.produce("t", -1, "value").await, (0, 0));
        let waited = began.elapsed();
        assert!((seconds(5)..seconds(12)).contains(&waited), "{waited:?}");
    });
}

#[test]
fn a_frame_that_stops_in_its_middle_ends_where_others_wait_for_memory() {
    make_others_wait(1, || large_frame()[..150_000].to_vec());
}

#[test]
fn small_frames_that_stop_in_their_middle_end_where_others_wait_for_memory() {
    make_others_wait(2, || small_frame()[..55_000].to_vec());
}

#[test]
fn frames_behind_a_fetch_that_waits_end_where_others_wait_for_memory() {
    make_others_wait(2, || [&fetch_frame(&fetch_request("t", 0, i32::MAX))[..], &small_frame()].concat());
}

#[test]
fn frames_behind_answers_that_nobody_reads_end_where_others_wait_for_memory() {
    make_others_wait(4, || question().repeat(ASKED));
}

#[test]
fn frames_behind_a_quota_end_where_others_wait_for_memory() {
    // Both quotas mute for longer than anybody is waited for.
    for bytes_per_second in [1.0, 20.0] {
        make_others_wait(3, move || {
            let above = produce_frame("none", &"x".repeat(1_000));
            [&quota_frame("producer_byte_rate", bytes_per_second), &above, &large_frame()[..150_000]].concat()
        });
    }
}

#[test]
fn small_frames_that_are_half_there_do_not_wait_for_each_other() {
    simulate(&disk(), &[LITTLE_MEMORY], async |lone| {
        Client::of(&lone).await.create("t", &[]).await;
        let mut streams = [lone.dial().await, lone.dial().await];
        for part in [0..55_000, 55_000..small_frame().len()] {
            for stream in &mut streams {
                write(&mut **stream, &small_frame()[part.clone()]).await;
            }
            sleep(seconds(1)).await;
        }
        for stream in &mut streams {
            assert!(is_answered(&mut **stream).await);
        }
    });
}

#[test]
fn who_sends_frame_after_frame_leaves_others_their_turn_where_memory_is_short() {
    simulate(&disk(), &[LITTLE_MEMORY], async |lone| {
        let mut other = Client::of(&lone).await;
        other.create("t", &[]).await;
        let (mut stalled, mut busy) = ([lone.dial().await, lone.dial().await], lone.dial().await);
        let frame = small_frame();
        for (stream, sent) in stalled.iter_mut().zip([45_000, 54_000]) {
            write(&mut **stream, &frame[..sent]).await;
        }
        sleep(seconds(1)).await;
        let (begin, end) = frame.split_at(55_000);
        write(&mut *busy, begin).await;
        let goes_on = async {
            loop {
                sleep(seconds(1)).await;
                write(&mut *busy, &[end, begin].concat()).await;
                assert!(is_answered(&mut *busy).await);
            }
        };
        tokio::select! {
            () = goes_on => {}
            produced = other.produce("t", -1, "value") => assert_eq!(produced.0, 0),
        }
    });
}

#[test]
fn a_frame_that_comes_slowly_comes_whole_though_others_wait_for_memory() {
    simulate(&disk(), &[LITTLE_MEMORY], async |lone| {
        let (mut slow, mut other) = (lone.dial().await, Client::of(&lone).await);
        other.create("t", &[]).await;
        let frame = large_frame();
        let sent = async {
            write(&mut *slow, &frame[..150_000]).await;
            for part in frame[150_000..].chunks(frame.len() / 10) {
                sleep(seconds(8)).await;
                write(&mut *slow, part).await;
            }
            is_answered(&mut *slow).await
        };
        let produced = async {
            sleep(seconds(1)).await;
            let began = Instant::now();
            (other.produce("t", -1, "value").await, began.elapsed())
        };
        let (answered, (produced, waited)) = tokio::join!(sent, produced);
        assert!(answered);
        assert_eq!(produced, (0, 1), "it comes after the one that was there first");
        assert!(waited > seconds(20), "{waited:?}");
    });
}

#[test]
fn a_frame_that_stops_where_there_is_memory_has_the_time_of_an_idle_connection() {
    simulate(&disk(), &[IDLE_AFTER_30_S], async |lone| {
        let (mut late, mut stalled) = (lone.dial().await, lone.dial().await);
        Client::of(&lone).await.create("t", &[]).await;
        let frame = large_frame();
        for stream in [&mut late, &mut stalled] {
            write(&mut **stream, &frame[..150_000]).await;
        }
        let began = Instant::now();
        sleep(seconds(25)).await;
        write(&mut *late, &frame[150_000..]).await;
        assert!(is_answered(&mut *late).await);
        assert!(!is_answered(&mut *stalled).await);
        let ended = began.elapsed();
        assert!((seconds(29)..seconds(35)).contains(&ended), "{ended:?}");
    });
}

#[test]
fn answers_that_nobody_reads_end_a_connection_and_slow_readers_get_all_of_theirs() {
    simulate(&disk(), &[IDLE_AFTER_30_S], async |lone| {
        let (mut deaf, mut slow) = (lone.dial().await, lone.dial().await);
        let question = question();
        for stream in [&mut deaf, &mut slow] {
            for _ in 0..ASKED {
                write(&mut **stream, &question).await;
            }
        }
        for _ in 0..5 {
            sleep(seconds(20)).await;
            assert!(is_answered(&mut *slow).await);
        }
        let mut rest = 0;
        while rest < ASKED - 5 && is_answered(&mut *slow).await {
            rest += 1;
        }
        assert_eq!(rest, ASKED - 5);
        let mut heard = 0;
        while is_answered(&mut *deaf).await {
            heard += 1;
        }
        assert!(heard < ASKED, "{heard}");
        let mut other = Client::of(&lone).await;
        other.create("t", &[]).await;
        other.produce_all("t", &numbered("value", 0..1)).await;
    });
}

#[test]
fn a_fetch_that_waits_takes_no_memory_from_others_whatever_is_behind_it() {
    /// Less than six frames take, and more than one read of each connection.
    const MEMORY: (&str, &str) = ("queued.max.request.bytes", "1000000");
    simulate(&disk(), &[MEMORY], async |lone| {
        let mut other = Client::of(&lone).await;
        for topic in ["idle", "t"] {
            other.create(topic, &[]).await;
        }
        let mut waiting = Vec::new();
        for _ in 0..6 {
            let mut stream = lone.dial().await;
            write(&mut *stream, &fetch_frame(&fetch_request("idle", 0, i32::MAX))).await;
            // It is not read to its end, so that it may not be written to its end either.
            let _ = timeout(seconds(1), write(&mut *stream, &large_frame())).await;
            waiting.push(stream);
        }
        let began = Instant::now();
        assert_eq!(other.produce("t", -1, "value").await, (0, 0));
        assert!(began.elapsed() < seconds(1), "{:?}", began.elapsed());
    });
}

#[test]
fn a_fetch_that_waits_ends_with_its_connection_when_that_is_idle() {
    simulate(&disk(), &[IDLE_AFTER_30_S], async |lone| {
        Client::of(&lone).await.create("t", &[]).await;
        let mut waiting = lone.dial().await;
        write(&mut *waiting, &fetch_frame(&fetch_request("t", 0, i32::MAX))).await;
        let began = Instant::now();
        assert!(!is_answered(&mut *waiting).await);
        assert!((seconds(29)..seconds(35)).contains(&began.elapsed()), "{:?}", began.elapsed());
    });
}

#[test]
fn a_fetch_of_many_partitions_waits_briefly() {
    const MANY: i32 = 1_001;
    simulate(&disk(), &[], async |lone| {
        let mut other = Client::of(&lone).await;
        other.create("t", &[]).await;
        let mut request = fetch_request("t", 0, 20_000);
        let asked = &mut request.topics[0];
        let wide =
            CreatePartitionsTopic::default().with_name(asked.topic.clone()).with_count(MANY).with_assignments(None);
        other.call(&CreatePartitionsRequest::default().with_topics(vec![wide]).with_timeout_ms(5_000), 1).await;
        asked.partitions = (0..MANY).map(|index| asked.partitions[0].clone().with_partition(index)).collect();
        let mut waiting = lone.dial().await;
        let began = Instant::now();
        write(&mut *waiting, &fetch_frame(&request)).await;
        assert!(is_answered(&mut *waiting).await);
        assert!((seconds(1)..seconds(2)).contains(&began.elapsed()), "{:?}", began.elapsed());
    });
}

#[test]
fn a_frame_that_drips_ends_where_others_wait_for_memory() {
    simulate(&disk(), &[LITTLE_MEMORY], async |lone| {
        let (mut dripping, mut other) = (lone.dial().await, lone.dial().await);
        Client::of(&lone).await.create("t", &[]).await;
        let frame = large_frame();
        write(&mut *dripping, &frame[..150_000]).await;
        let drips = async {
            for byte in &frame[150_000..] {
                sleep(seconds(9)).await;
                if dripping.write_all(&[*byte]).await.is_err() {
                    return;
                }
            }
        };
        let produced = async {
            sleep(seconds(1)).await;
            write(&mut *other, &produce_frame("t", "value")).await;
            timeout(seconds(60), is_answered(&mut *other)).await
        };
        tokio::select! {
            () = drips => panic!("the connection ended before the other was served"),
            produced = produced => assert_eq!(produced, Ok(true)),
        }
    });
}

#[test]
fn what_came_before_the_end_of_a_connection_is_done_and_answered() {
    simulate(&disk(), &[], async |lone| {
        let (mut leaving, mut other) = (lone.dial().await, Client::of(&lone).await);
        other.create("t", &[]).await;
        // The produce has to wait for the fetch, which has to wait.
        let all =
            [&question()[..], &fetch_frame(&fetch_request("t", 0, 2_000)), &produce_frame("t", "last words")].concat();
        write(&mut *leaving, &all).await;
        leaving.shutdown().await.expect("a connection");
        for _ in 0..3 {
            assert!(is_answered(&mut *leaving).await);
        }
        assert!(!is_answered(&mut *leaving).await);
        assert_eq!(other.read_all("t").await, ["last words"]);
    });
}

#[test]
fn what_is_behind_a_produce_that_lets_others_have_their_turn_takes_effect_after_it() {
    const TOPICS: [&str; 5] = ["a", "b", "c", "d", "e"];
    simulate_slow(&disk(), async |lone| {
        let (mut stream, mut other) = (lone.dial().await, Client::of(&lone).await);
        for topic in TOPICS {
            other.create(topic, &[]).await;
        }
        write(&mut *stream, &[produce_all_frame(&TOPICS, "first"), produce_frame("e", "second")].concat()).await;
        for _ in 0..2 {
            assert!(is_answered(&mut *stream).await);
        }
        assert_eq!(other.read_all("e").await, ["first", "second"]);
    });
}

#[test]
fn a_fetch_that_waits_does_not_outlast_its_client_for_long() {
    simulate(&disk(), &[], async |lone| {
        Client::of(&lone).await.create("t", &[]).await;
        let mut leaving = lone.dial().await;
        write(&mut *leaving, &fetch_frame(&fetch_request("t", 0, i32::MAX))).await;
        leaving.shutdown().await.expect("a connection");
        let began = Instant::now();
        assert!(!is_answered(&mut *leaving).await);
        assert!(began.elapsed() < seconds(15), "{:?}", began.elapsed());
    });
}

#[test]
fn http_requests_that_drip_do_not_keep_the_health_check_out() {
    /// More than are served at once.
    const DRIPPING: usize = 140;
    simulate(&disk(), &[("http.listener", "0.0.0.0:9644")], async |lone| {
        for _ in 0..DRIPPING {
            let mut dripping = lone.dial_http(9644).await;
            tokio::spawn(async move {
                while dripping.write_all(b"G").await.is_ok() {
                    sleep(seconds(5)).await;
                }
            });
        }
        sleep(seconds(1)).await;
        let mut asking = lone.dial_http(9644).await;
        write(&mut *asking, b"GET /livez HTTP/1.1\r\nHost: broker\r\n\r\n").await;
        let mut answer = [0; 12];
        timeout(seconds(2), asking.read_exact(&mut answer)).await.expect("in time").expect("an answer");
        assert_eq!(&answer, b"HTTP/1.1 200");
    });
}

#[test]
fn a_listener_lets_in_no_more_new_connections_than_its_own_rate() {
    let settings = [
        ("listeners", "PLAINTEXT://0.0.0.0:9092,RARE://0.0.0.0:9094"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,RARE:PLAINTEXT"),
        ("listener.name.rare.max.connection.creation.rate", "1"),
    ];
    let script = async |brokers: Brokers| {
        brokers.started(0).await.expect("it starts");
        let answered = async |port| {
            let mut streams = Vec::new();
            for _ in 0..40 {
                streams.push(brokers.dial(0, port).await);
            }
            let mut answered = 0;
            for mut stream in streams {
                let is_asked = stream.write_all(&question()).await.is_ok();
                answered += usize::from(is_asked && is_answered(&mut *stream).await);
            }
            answered
        };
        // A rate is one over `quota.window.num` seconds, of which the last has only begun.
        assert_eq!((answered(9094).await, answered(9092).await), (10, 40));
        sleep(seconds(20)).await;
        assert_eq!(answered(9094).await, 10);
    };
    script::simulate(1, Options { settings: &settings, ..Options::of("a rate") }, script).unwrap();
}
