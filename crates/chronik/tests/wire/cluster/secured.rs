//! Tests inter-node authentication with TLS certificates or SASL, and the rejection of unauthenticated nodes.

use std::path::Path;
use std::process::Stdio;
use std::sync::LazyLock;

use crate::support::broker::{create_temp_dir, free_address, start_command};

use crate::cluster::client::eventually;
use crate::cluster::command_line::run;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Returns the location and password settings for a keystore or truststore in the `tls` crate's test data.
fn store(key: &str, name: &str) -> [String; 2] {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/tls/testdata").join(name);
    [format!("ssl.{key}.location={}", file.display()), format!("ssl.{key}.password=storepass")]
}

fn settings(extra: Vec<String>) -> &'static [&'static str] {
    let extra = extra.into_iter().map(|setting| &*setting.leak());
    extra.chain(SHORT_SESSIONS.iter().copied()).collect::<Vec<_>>().leak()
}

/// Settings in which all nodes present the same certificate, whose principal is a super user.
static BY_CERTIFICATE: LazyLock<&[&str]> = LazyLock::new(|| {
    let extra = [
        "listener.security.protocol.map=PLAINTEXT:SSL",
        "ssl.client.auth=required",
        "ssl.key.password=keypass1",
        AUTHORIZER,
        "super.users=User:CN=broker,OU=Streams,O=Example",
    ];
    let extra = extra.map(str::to_owned).into_iter();
    settings(extra.chain(store("keystore", "broker.jks")).chain(store("truststore", "trust.jks")).collect())
});

/// Settings typical of a Compose file: nodes and administrators share one user, who must authenticate before any
/// metadata exists.
static BY_PASSWORD: LazyLock<&[&str]> = LazyLock::new(|| {
    let extra = [
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "security.inter.broker.protocol=SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" password=\"secret\";",
        AUTHORIZER,
        "super.users=User:admin",
    ];
    settings(extra.map(str::to_owned).to_vec())
});

/// Checks that three nodes replicate, that two keep working without the third, and that the third catches up.
fn check_replication(settings: &'static [&'static str], client: &str) {
    let mut nodes = Nodes::start(3, settings);
    let directory = create_temp_dir().expect("directory should be accessible");
    let file = directory.join("client.properties");
    std::fs::write(&file, client).expect("file should be writable");
    let file = file.to_str().expect("path should be UTF-8");
    let call = |nodes: &Nodes, args: &[&str], input: &str| {
        run(nodes, 0, &[args, &["--command-config", file]].concat(), input).0
    };
    let create = ["topic", "create", "t", "--replication-factor", "3", "--config", "min.insync.replicas=2"];
    call(&nodes, &create, "");
    call(&nodes, &["produce", "t"], "first\n");
    nodes.kill(2);
    call(&nodes, &["produce", "t"], "second\n");
    nodes.start_one(2);
    nodes.kill(3);
    call(&nodes, &["produce", "t"], "third\n");
    assert_eq!(
        call(&nodes, &["consume", "t", "-e", "--from", "beginning", "-f", "%s\\n"], ""),
        "first\nsecond\nthird\n"
    );
    nodes.start_one(3);
    nodes.stop_all();
    std::fs::remove_dir_all(directory).expect("directory should be removable");
}

#[test]
fn nodes_authenticate_with_certificates() {
    let stores = [store("keystore", "broker.jks"), store("truststore", "trust.jks")].concat().join("\n");
    check_replication(*BY_CERTIFICATE, &format!("security.protocol=SSL\nssl.key.password=keypass1\n{stores}\n"));
}

#[test]
fn nodes_authenticate_with_scram() {
    let client = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" password=\"secret\";\n";
    check_replication(*BY_PASSWORD, client);
}

#[test]
fn unauthenticated_node_cannot_join() {
    let mut nodes = Nodes::start(2, *BY_PASSWORD);
    let (directory, free) =
        (create_temp_dir().expect("directory should be accessible"), || free_address().expect("a port should be free"));
    let mut intruder = start_command(&directory, free(), free());
    let intruder = intruder.args(["--join", &nodes.peers()]).stdout(Stdio::null()).stderr(Stdio::null());
    let mut intruder = intruder.spawn().expect("chronik should launch");
    eventually("the unauthenticated node is rejected", || {
        match nodes.log(1).contains("before completing SASL authentication") {
            true => Ok(()),
            false => Err(nodes.log(1)),
        }
    });
    intruder.kill().expect("process should still be running");
    intruder.wait().expect("waiting for the process should succeed");
    std::fs::remove_dir_all(directory).expect("directory should be removable");
    nodes.stop_all();
}

/// A node with an authorizer but no inter-node authentication must refuse to start, because the other nodes would treat
/// it as an ordinary client.
#[test]
fn authorizer_without_inter_node_authentication_aborts_startup() {
    let mut nodes = Nodes::start(1, settings(vec![AUTHORIZER.to_owned()]));
    nodes.set_join(1, "127.0.0.1:9");
    nodes.stop_all();
    let (code, output) = nodes.start_until_exit(1);
    assert_ne!(code, Some(0));
    assert!(output.contains("does not authenticate connections"), "{output}");
}

const ALLOW_BY_DEFAULT: &str = "allow.everyone.if.no.acl.found=true";

#[test]
fn acl_changes_cannot_lock_out_the_nodes() {
    let nodes = Nodes::start(2, &[AUTHORIZER, ALLOW_BY_DEFAULT]);
    let acl = |code, arguments: &str| run(&nodes, code, &arguments.split(' ').collect::<Vec<_>>(), "").1;
    let refuse = |arguments| assert!(acl(1, arguments).contains("would disconnect the nodes"), "{arguments}");
    refuse("acl add describe --cluster --allow prometheus");
    acl(0, "acl add all --cluster --allow ANONYMOUS");
    acl(0, "acl add describe --cluster --allow prometheus");
    refuse("acl add cluster-action --cluster --deny ANONYMOUS");
    refuse("acl remove --cluster --principal ANONYMOUS");
    run(&nodes, 0, &["topic", "create", "t", "--replication-factor", "2"], "");
    run(&nodes, 0, &["produce", "t"], "replicated\n");
}

#[test]
fn stored_acls_that_lock_out_the_nodes_abort_startup() {
    let mut nodes = Nodes::start(2, &[AUTHORIZER, ALLOW_BY_DEFAULT, "super.users=User:ANONYMOUS"]);
    run(&nodes, 0, &["acl", "add", "describe", "--cluster", "--allow", "prometheus"], "");
    // Both nodes have applied the ACL once they have replicated a later topic.
    run(&nodes, 0, &["topic", "create", "t", "--replication-factor", "2"], "");
    run(&nodes, 0, &["produce", "t"], "replicated\n");
    nodes.stop_all();
    nodes.set_settings(&[AUTHORIZER, ALLOW_BY_DEFAULT]);
    let (code, output) = nodes.start_until_exit(1);
    assert_eq!(code, Some(78), "{output}");
    assert!(output.contains("add User:ANONYMOUS to super.users on all nodes"), "{output}");
}

/// A node stores the commit offset only occasionally, so after a crash it does not know that the ACL is committed.
#[test]
#[cfg(target_os = "linux")]
fn deny_acl_applies_to_inter_node_requests_after_a_crash() {
    use std::io::Read;
    use std::net::SocketAddr;

    use chronik_protocol::peer::{PeerRequest, PeerRequestType};
    use socket2::{Domain, Socket, Type};

    const DENIED: &str = "127.0.0.2";
    let mut nodes = Nodes::start(2, &[AUTHORIZER, ALLOW_BY_DEFAULT]);
    run(&nodes, 0, &["acl", "add", "all", "--cluster", "--allow", "ANONYMOUS"], "");
    run(&nodes, 0, &["acl", "add", "cluster-action", "--cluster", "--deny", "ANONYMOUS", "--host", DENIED], "");
    run(&nodes, 0, &["topic", "create", "t", "--replication-factor", "2"], "");
    run(&nodes, 0, &["produce", "t"], "replicated\n");
    nodes.ids().for_each(|id| nodes.kill(id));
    nodes.launch(1);
    let (correlation_id, cluster_id, request_type) = (1, String::new(), PeerRequestType::Discovery);
    let request =
        PeerRequest { correlation_id, cluster_id, request_type, link: 1, connection: 1, body: Vec::new().into() };
    let is_answered = |source: &str| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(source.parse().expect("the address is valid"), 0).into())?;
        socket.connect(&nodes.address(1).into())?;
        socket.send(&request.encode())?;
        (&socket).read(&mut [0]).map(|received| received == 1)
    };
    eventually("the node answers another node", || match is_answered("127.0.0.1") {
        Ok(true) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert!(!is_answered(DENIED).expect("the node should close the connection"));
}
