//! Settings and commands as people type them, and inputs beyond the limits.

use std::fs::{self, File, Permissions};
use std::io::{Seek as _, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use chitchat_test_support::process::output;
use serde_json::json;

use crate::agent::Agent;
use crate::process::{Ended, Running, chitchat, run, without_privileges};
use crate::settings::config::{Folder, setting};

const BASE: &str = "cluster = 'c'\ntransport = 'udp'\ninsecure = true\n";

/// Checks a valid configuration with one more flag, variable or piece of TOML.
fn check(input: &str) -> Ended {
    let is_toml = !input.starts_with("--") && !input.starts_with("CHITCHAT_");
    let folder = Folder::with(&format!("{BASE}{}", if is_toml { input } else { "" }));
    let mut command = folder.check();
    if input.starts_with("--") {
        command.arg(input);
    } else if !is_toml {
        command.envs(input.split_once('='));
    }
    run(command.arg("--json"))
}

#[test]
fn ordinary_forms_mean_the_same_as_clean_ones() {
    let both = &["a:1", "b:2"][..];
    for (input, name, expected) in [
        ("CHITCHAT_SEEDS=a:1, b:2", "seeds", both),
        ("CHITCHAT_SEEDS=a:1\nb:2\r", "seeds", both),
        (r#"CHITCHAT_SEEDS=["a:1", "b:2"]"#, "seeds", both),
        ("CHITCHAT_SEEDS=['a:1', 'b:2']", "seeds", both),
        (r#"CHITCHAT_LISTEN=["[::]:1"]"#, "listen", &["[::]:1"]),
        (r#"CHITCHAT_KEYS=["role=a,b", "zone=b"]"#, "keys.role", &["a,b"]),
        ("[keys]\napp.version = '1'", "keys.app.version", &["1"]),
        ("[keys.app]\nbuild.id = 7", "keys.app.build.id", &["7"]),
        ("--admin-http-hosts=a.test:7281", "admin.http_hosts", &["a.test:7281"]),
        ("--seeds=a:1 b:2", "seeds", both),
        ("--seeds=a:1,", "seeds", &["a:1"]),
        ("seeds = 'a:1,b:2'", "seeds", both),
        ("seeds = ['a:1, b:2']", "seeds", both),
        ("--seeds=a,192.0.2.1", "seeds", &["a:7280", "192.0.2.1:7280"]),
        ("--seeds=::1,[::2]", "seeds", &["[::1]:7280", "[::2]:7280"]),
        ("--listen=0.0.0.0, ::", "listen", &["0.0.0.0:7280", "[::]:7280"]),
        ("--admin-show=a b , c,", "admin.show", &["a b", "c"]),
        ("admin.show = ['a, b']", "admin.show", &["a, b"]),
        ("CHITCHAT_KEYS=role=a, zone=b ,", "keys.zone", &["b"]),
        ("--key=zone= a, b", "keys.zone", &[" a, b"]),
        ("CHITCHAT_CLUSTER= ", "cluster", &["c"]),
        ("--seeds=[::1] [::2]", "seeds", &["[::1]:7280", "[::2]:7280"]),
        ("--key=dsn=host=db port=$PORT", "keys.dsn", &["host=db port=$PORT"]),
        ("admin.show = ['[x]']", "admin.show", &["[x]"]),
        ("admin.show = 'role'", "admin.show", &["role"]),
        ("CHITCHAT_KEYS=url=/?a=b&c=d,note=5 $ or x = y", "keys.note", &["5 $ or x = y"]),
        ("keys.run = '\"$HOME\" a=b'", "keys.run", &["\"$HOME\" a=b"]),
        ("--dead-node-grace-period=1month 30m", "dead_node_grace_period", &["1month 30m"]),
    ] {
        let ended = check(input);
        assert_eq!(ended.err, "", "{input}");
        assert_eq!(setting(&ended.json(), name).0, &json!(expected), "{input}");
    }
}

#[test]
fn case_spaces_and_the_variables_of_kubernetes_cause_no_complaint() {
    for input in [
        "CHITCHAT_TRANSPORT=UDP\r",
        "CHITCHAT_INSECURE=True",
        "CHITCHAT_INSECURE=1",
        "--on-sigterm=Stop",
        "--log=WARNING, chitchat=debug",
        "--log=chitchat::seeds=debug , chitchat_transport=trace",
        "--max-message-len=1.2 kB",
        "CHITCHAT_PORT=udp://10.96.0.9:7280",
        "CHITCHAT_PORT_7280_UDP_ADDR=10.96.0.9",
        "CHITCHAT_SEEDS_SERVICE_HOST=10.96.0.9",
        "CHITCHAT_SERVICE_PORT_GOSSIP=7280",
    ] {
        let ended = check(input);
        assert_eq!((ended.code, &*ended.err), (Some(0), ""), "{input}");
    }
}

#[test]
fn doubtful_forms_are_valid_and_get_a_warning() {
    for (input, named) in [
        ("--seeds=${SEED}:7280", "${SEED}"),
        ("--node=$(POD_NAME)", "variable"),
        ("CHITCHAT_TLS_CRL=private", "CHITCHAT_TLS_CRLS"),
        ("CHITCHAT_SECRETS=private", "CHITCHAT_SECRET?"),
        ("CHITCHAT_CLUSTER=prod\r", r#""prod\r""#),
        ("CHITCHAT_CLUSTER='prod'", "quotes"),
        ("[keys]\ngossip_interval = '1s'", "above the tables"),
        ("--key=role = web", "\"role \""),
        ("--admin-show=*", "pattern"),
        ("--admin-show=service/", "list each key"),
        ("admin.show = ['role', 'service.']", "list each key"),
        ("--admin-http-hosts=http://a.test", "scheme"),
        ("--keep-alive=20s", "udp"),
        ("--log=info chitchat=debug", "commas"),
        ("CHITCHAT_LOG=warn;chitchat=debug", "commas"),
        ("log = 'info,chitchat-transport=debug'", "chitchat_transport"),
        ("CHITCHAT_KEYS=\"role=private,zone=a\"", "quotes"),
        ("CHITCHAT_KEYS=role='private'", "quotes"),
        ("CHITCHAT_KEYS=role=private zone=a", "commas"),
        ("CHITCHAT_KEYS=role=private\nzone=a", "commas"),
        ("CHITCHAT_KEYS=[role=private]", "commas"),
        ("CHITCHAT_KEYS=role=private-$(NAME)", "variable"),
        ("--key=${NAME}=private", "variable"),
        ("admin.show = 'role, zone'", "array"),
        ("admin.show = 'role zone'", "array"),
        ("tls.crls = 'a.pem,b.pem'", "array"),
        ("CHITCHAT_ADMIN_SHOW=[role zone]", "commas"),
        ("CHITCHAT_ADMIN_HTTP_HOSTS=[a.test b.test]", "commas"),
        ("CHITCHAT_DEAD_NODE_GRACE_PERIOD=30M", "months"),
        ("dead_node_grace_period = '1h 30 M'", "months"),
    ] {
        let Ended { code, err, .. } = check(input);
        assert!(
            code == Some(0) && err.contains(named) && !err.contains("private"),
            "{input}: {err}"
        );
    }
    let mut agent = Agent::start("a", &["--admin-show=*", "--key=role=x"]);
    agent.process.log_line("--admin-show");
    agent.run_over_http(&["get", "role"]).failure(1);
}

#[test]
fn a_list_as_helm_prints_it_is_not_mistaken_for_an_ipv6_address() {
    for input in [
        "CHITCHAT_SEEDS=[seed-0 seed-1]",
        "CHITCHAT_SEEDS=[seed-0]",
        "--seeds=[a:1, b:2]",
        "--seeds=[[::1]:1 [::2]:2]",
        "--listen=[0.0.0.0 ::]",
        "--advertise=[192.0.2.1:7280]",
    ] {
        let error = check(input).failure(2);
        assert!(error.contains("commas") && error.contains("JSON"), "{input}: {error}");
        assert!(!error.contains("IPv6"), "{input}: {error}");
    }

    assert!(check("seeds = '[a b]'").failure(2).contains("array"));
    assert!(!check("--seeds=[2001:db8::x]").failure(2).contains("JSON"));
}

#[test]
fn a_flag_with_a_capital_m_gets_one_warning_about_months() {
    let agent = Agent::start("a", &[]);
    let ended = agent.run(&["set", "k", "30M", "--ttl", "1M"]);
    assert_eq!((ended.code, ended.err.matches("--ttl").count()), (Some(0), 1), "{ended:?}");
    assert_eq!(agent.run(&["set", "k", "30M", "--ttl", "1m"]).err, "");

    assert_eq!(check("--dead-node-grace-period=30M").err.lines().count(), 1);
}

#[test]
fn negative_numbers_are_values() {
    let agent = Agent::start("a", &[]);

    agent.run(&["set", "temperature", "-1.5"]).success();
    agent.run(&["set", "-1", "-2", "--delete", "-3"]).success();
    assert_eq!(agent.keys_of("a"), json!({"temperature": "-1.5", "-1": "-2"}));
    assert_eq!(agent.run(&["get", "-1"]).success(), "-2\n");
    agent.run(&["delete", "-1"]).success();
    agent.run(&["broadcast", "offset", "-7"]).success();
    let mut hold = chitchat(["hold", "priority", "-1", "--socket"]);
    run(hold.arg(agent.socket()).args(["--", "true"])).success();

    agent.run(&["set", "temperature", "--jsno"]).failure(2);
    agent.run(&["set", "temperature", "-j"]).failure(2);
}

#[test]
fn files_as_windows_writes_them_are_read() {
    let text = format!("\u{feff}{BASE}node = 'ü'\n").replace('\n', "\r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let folder = Folder::with("");
    for bytes in [text.into_bytes(), utf16] {
        fs::write(folder.file(), bytes).expect("written");
        assert_eq!(setting(&run(folder.check().arg("--json")).json(), "node").0, &json!(["ü"]));
    }
}

#[test]
fn commands_find_the_agent_that_was_meant() {
    let folder = Folder::with(&format!(
        "{BASE}node = 'meant'\nlisten = '127.0.0.1:0'\nadmin.socket = '~/a.sock'"
    ));
    let home = crate::short_folder();
    let socket = home.path().join("a.sock");
    let variables = [("HOME", home.path().to_owned()), ("CHITCHAT_CONFIG", folder.file())];
    let mut agent = Running::start(chitchat(["agent", "--json"]).envs(variables.clone()));
    assert_eq!(agent.json_line()["socket"], json!(socket));

    let mut members = chitchat(["members", "--json"]);
    members.envs(variables).env("CHITCHAT_URL", "").env("CHITCHAT_ADMIN_SOCKET", "");
    assert_eq!(run(&mut members).json()["self_node_id"], "meant");
    let other = Agent::start("other", &[]);
    members
        .env("CHITCHAT_URL", format!("http://{}", other.started["http"].as_str().expect("text")));
    assert_eq!(run(&mut members).json()["self_node_id"], "other");
    assert_eq!(run(members.arg("--socket").arg(&socket)).json()["self_node_id"], "meant");

    let mut check = chitchat(["agent", "--check", "--cluster=c", "--transport=udp", "--insecure"]);
    run(check.env("CHITCHAT_CONFIG", "")).success();
}

#[test]
fn an_own_address_that_seems_to_end_in_a_port_is_taken_whole() {
    if std::net::UdpSocket::bind("[::1]:0").is_err() {
        let _ = writeln!(std::io::stderr(), "skipped: this host has no IPv6");
        return;
    }
    // As Kubernetes writes the addresses of a pod. `::0:1` is `::1`.
    let settings = check("CHITCHAT_ADVERTISE=127.0.0.1,::0:1").json();
    assert_eq!(setting(&settings, "advertise").0[1], "[::1]:7280");
    let error = check("CHITCHAT_ADVERTISE=2001:db8::7:7280").failure(2);
    assert!(error.contains("[2001:db8::7]:7280"), "{error}");
}

#[test]
fn the_default_socket_needs_neither_root_nor_a_session() {
    let folder = crate::short_folder();
    fs::set_permissions(&folder, Permissions::from_mode(0o777)).expect("changed");
    let command = |args: &str| {
        let mut command = without_privileges(args.split(' '));
        command.env_remove("XDG_RUNTIME_DIR").env("TMPDIR", folder.path());
        command.env("CHITCHAT_CONFIG", "/dev/null");
        command
    };
    let agent = "agent --json --cluster=c --node=a --transport=udp --insecure --listen=127.0.0.1:0";
    let settings = run(command(agent).arg("--check")).json();
    let socket = Path::new(setting(&settings, "admin.socket").0[0].as_str().expect("a path"));
    if Path::new("/run/chitchat").exists() {
        // This machine has an agent of its own, which a test must leave alone.
        return assert!(socket.starts_with("/run/chitchat"));
    }
    assert!(socket.starts_with(&folder), "{socket:?}");
    let mut running = Running::start(&mut command(agent));
    running.line();
    assert_eq!(run(&mut command("members --json")).json()["self_node_id"], "a");

    let open_to_all = Permissions::from_mode(0o777);
    fs::set_permissions(socket.parent().expect("a folder"), open_to_all).expect("changed");
    run(&mut command("members")).failure(3);
    drop(running);
    run(&mut command(agent)).failure(1);
}

#[test]
fn one_pair_without_any_input_needs_no_note() {
    let agent = Agent::start("a", &[]);
    assert_eq!(agent.run(&["set", "role=web"]).err, "");
    assert_eq!(agent.keys_of("a"), json!({"role": "web"}));
}

#[test]
fn characters_that_reorder_text_are_escaped() {
    let agent = Agent::start("a", &["--key", "k=a\u{202e}b"]);
    for args in [&["members"][..], &["members", "a"], &["get", "k", "--json"]] {
        let text = agent.run(args).success();
        assert!(text.contains("202e") && !text.contains('\u{202e}'), "{text:?}");
    }
}

#[test]
fn endless_input_is_rejected_with_the_limit() {
    let agent = Agent::start("a", &[]);
    let mut set = chitchat(["set", "k", "--socket"]);
    set.arg(agent.socket()).stdin(File::open("/dev/zero").expect("zeros"));
    assert!(run(&mut set).failure(1).contains("16 MiB"));
    let error = run(&mut chitchat(["agent", "--check", "--config=/dev/zero"])).failure(2);
    assert!(error.contains("16 MiB"), "{error}");
}

#[test]
fn limits_and_message_lengths_reach_the_node() {
    for transport in ["--transport=udp", "--transport=tcp"] {
        for limit in ["--limits-max-value-len=2KiB", "--max-message-len=4KiB"] {
            let agent = Agent::start("a", &[transport, limit]);
            agent.run(&["set", "k", &"x".repeat(2_000)]).success();
            agent.run(&["set", "k", &"x".repeat(5_000)]).failure(1);
        }
    }
}

#[test]
fn a_key_that_is_spelled_in_two_ways_is_rejected() {
    assert!(check("[keys]\napp.version = 1\n'app.version' = 2").failure(2).contains("twice"));
}

#[path = "../../../src/agent/http.rs"]
mod http;

#[tokio::test]
async fn the_http_address_of_the_manifests_serves_both_families_and_needs_no_ipv6() {
    for manifest in [
        include_str!("../../../../deploy/kubernetes/chitchat.yaml"),
        include_str!("../../../../deploy/kubernetes/cert-manager.yaml"),
    ] {
        assert!(manifest.contains(r#"CHITCHAT_ADMIN_HTTP, value: "[::]:7281""#));
    }
    let without_ipv6 = async |addr: SocketAddr| match addr {
        SocketAddr::V4(_) => Ok(addr.to_string()),
        SocketAddr::V6(_) => Err(rustix::io::Errno::AFNOSUPPORT.into()),
    };
    let bind = async |addr: &str| http::bind(addr.parse().expect("an address"), without_ipv6).await;
    assert_eq!(bind("[::]:7281").await.expect("it is bound"), "0.0.0.0:7281");
    assert!(bind("[::1]:7281").await.is_err(), "that would open it to other hosts");

    let agent = Agent::start("a", &["--admin-http=[::]:0"]);
    let addr: SocketAddr =
        serde_json::from_value(agent.started["http"].clone()).expect("an address");
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("[::1]")) {
        run(&mut chitchat(["members", "--url", &format!("http://{host}:{}", addr.port())]))
            .success();
    }
}

/// In a network namespace of its own, because the setting belongs to the whole host.
#[test]
fn the_unspecified_http_address_serves_ipv4_where_ipv6_sockets_default_to_ipv6_only() {
    let prepare = "ip link set lo up && echo 1 >/proc/sys/net/ipv6/bindv6only";
    let probe = output(Command::new("unshare").args(["--net", "sh", "-c", prepare]));
    if !probe.is_ok_and(|probe| probe.status.success()) {
        let _ = writeln!(std::io::stderr(), "skipped: network namespaces cannot be used here");
        return;
    }
    let (binary, folder) = (env!("CARGO_BIN_EXE_chitchat"), crate::short_folder());
    // Without variables that would configure the agent.
    let clean = |program: &str| {
        let mut command = Command::new(program);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command
    };
    let mut command = clean("unshare");
    command.args(["--net", "sh", "-c", &format!("{prepare} && exec \"$@\""), "sh", binary]);
    command.args(crate::agent::command(folder.path(), "a").get_args());
    let agent =
        Agent::start_command(command.args(["--transport=udp", "--admin-http=[::]:0"]), folder);
    let addr: SocketAddr =
        serde_json::from_value(agent.started["http"].clone()).expect("an address");
    let mut client = clean("nsenter");
    client.args(["--net", "--target", &agent.process.id().to_string(), binary, "members", "--url"]);
    run(client.arg(format!("http://127.0.0.1:{}", addr.port()))).success();
}

#[test]
fn a_pair_leaves_the_input_of_a_loop_alone_and_names_the_flag_that_reads_it() {
    let agent = Agent::start("a", &[]);
    let mut lines = tempfile::tempfile().expect("a file");
    lines.write_all(b"y=2\n").and_then(|()| lines.rewind()).expect("written");
    let input = lines.try_clone().expect("a copy");
    let ended = run(chitchat(["set", "x=1", "--socket"]).arg(agent.socket()).stdin(input));
    assert!(ended.err.contains("--stdin"), "{ended:?}");
    assert_eq!(lines.stream_position().expect("a position"), 0);
    assert_eq!(agent.keys_of("a"), json!({"x": "1"}));
}
