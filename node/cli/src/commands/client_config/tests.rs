use super::files::{script, write_changed};
use super::{ClientRegistry, ContainerTool, MirroredRegistry, RegionMachines, RegistryAddress, configs, manifest};
use crate::credentials::ClientCredential;

const CA: &str = "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n";

fn address(is_secure: bool, host: &str) -> RegistryAddress {
    RegistryAddress { is_secure, host: host.to_owned() }
}

/// A registry with two regions, HTTPS and a login.
fn registry() -> ClientRegistry {
    ClientRegistry {
        caches: Vec::new(),
        falls_back: None,
        name: address(true, "registry.example"),
        mirrors: vec![address(true, "10.0.1.10:5000"), address(true, "10.0.2.10")],
        ca: Some(CA.to_owned()),
        login: Some(ClientCredential::password("ci", "s3cret").header().to_owned()),
    }
}

/// The paths and the contents of the files of a tool.
fn files(tool: ContainerTool, registry: &ClientRegistry) -> Vec<(String, String)> {
    configs(tool, registry).into_iter().flat_map(|config| config.files).map(|file| (file.path, file.content)).collect()
}

#[test]
fn containerd_and_docker_try_the_nearest_mirror_first() {
    let hosts = r#"# Written by `portolan client-config`.
server = "https://registry.example"
ca = "ca.crt"

[host."https://10.0.1.10:5000"]
capabilities = ["pull", "resolve", "push"]
dial_timeout = "2s"
ca = "ca.crt"

[host."https://10.0.1.10:5000".header]
Authorization = "Basic Y2k6czNjcmV0"

[host."https://10.0.2.10"]
capabilities = ["pull", "resolve", "push"]
dial_timeout = "2s"
ca = "ca.crt"

[host."https://10.0.2.10".header]
Authorization = "Basic Y2k6czNjcmV0"
"#;
    let only_pulls = hosts.replace(", \"push\"", "");
    for (tool, folder, hosts) in
        [(ContainerTool::Containerd, "containerd", hosts), (ContainerTool::Docker, "docker", &only_pulls)]
    {
        let [ca, hosts_path] = ["ca.crt", "hosts.toml"].map(|file| format!("{folder}/certs.d/registry.example/{file}"));
        let expected = [(ca, CA.to_owned()), (hosts_path, hosts.to_owned())];
        assert_eq!(files(tool, &registry()), expected);
    }
    assert!(hosts.parse::<toml::Table>().is_ok());
}

#[test]
fn a_registry_without_mirrors_is_its_own_source() {
    let plain =
        ClientRegistry { name: address(false, "eu1:5000"), mirrors: Vec::new(), ca: None, login: None, ..registry() };
    let hosts = "# Written by `portolan client-config`.\nserver = \"http://eu1:5000\"\n\n\
                 [host.\"http://eu1:5000\"]\ncapabilities = [\"pull\", \"resolve\", \"push\"]\n\
                 dial_timeout = \"2s\"\n";
    let path = "containerd/certs.d/eu1:5000/hosts.toml".to_owned();
    assert_eq!(files(ContainerTool::Containerd, &plain), [(path, hosts.to_owned())]);
    let conf = "# Written by `portolan client-config`.\n[[registry]]\nlocation = \"eu1:5000\"\ninsecure = true\n";
    let path = "containers/registries.conf.d/portolan-eu1:5000.conf".to_owned();
    assert_eq!(files(ContainerTool::Podman, &plain), [(path, conf.to_owned())]);
}

#[test]
fn podman_has_a_certificate_and_a_login_for_each_mirror() {
    let registry = ClientRegistry { mirrors: vec![address(true, "10.0.1.10:5000")], ..registry() };
    let login = r#"{
  "auths": {
    "10.0.1.10:5000": {
      "auth": "Y2k6czNjcmV0"
    },
    "registry.example": {
      "auth": "Y2k6czNjcmV0"
    }
  }
}
"#;
    let conf = r#"# Written by `portolan client-config`.
[[registry]]
location = "registry.example"

[[registry.mirror]]
location = "10.0.1.10:5000"
"#;
    let expected = [
        ("containers/certs.d/10.0.1.10:5000/ca.crt", CA),
        ("containers/certs.d/registry.example/ca.crt", CA),
        ("containers/portolan-registry.example.json", login),
        ("containers/registries.conf.d/portolan-registry.example.conf", conf),
    ];
    assert_eq!(
        files(ContainerTool::Podman, &registry),
        expected.map(|(path, text)| (path.to_owned(), text.to_owned()))
    );
}

fn cache(host: &str, falls_back: Option<bool>) -> MirroredRegistry {
    MirroredRegistry { host: host.to_owned(), prefix: "hub".to_owned(), falls_back, are_gates_unknown: false }
}

#[test]
fn a_later_run_restores_a_fallback_only_with_the_option() {
    for is_script in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let write = |caches: Vec<MirroredRegistry>, falls_back| {
            let configs = configs(ContainerTool::All, &ClientRegistry { caches, falls_back, ..registry() });
            if !is_script {
                return write_changed(root.path(), "", &configs).is_ok();
            }
            // The folders of this machine stay as they are.
            let script =
                script("registry.example", &configs).replace("\"/etc/", &format!("\"{}/", root.path().display()));
            std::process::Command::new("sh").args(["-c", &script]).output().unwrap().status.success()
        };
        let counts = || {
            let podman = "containers/registries.conf.d/portolan-registry.example.conf";
            [podman, "containerd/certs.d/docker.io/hosts.toml", "containerd/certs.d/quay.io/hosts.toml"].map(|path| {
                let text = std::fs::read_to_string(root.path().join(path)).unwrap();
                assert!(text.parse::<toml::Table>().is_ok(), "{text}");
                text.matches("# --no-fallback").count()
            })
        };

        for first in [Some(false), None, None] {
            assert!(write(vec![cache("quay.io", None), cache("docker.io", first)], None));
            assert_eq!(counts(), [1, 1, 0], "{is_script} {first:?}");
        }

        assert!(!write(vec![cache("quay.io", None)], None));
        assert_eq!(counts(), [1, 1, 0], "{is_script}");

        assert!(write(vec![cache("docker.io", Some(true))], Some(true)));
        assert_eq!(counts(), [0, 0, 0], "{is_script}");
    }
}

#[test]
fn unknown_gates_end_the_fallback_only_until_the_next_run() {
    let folder = tempfile::tempdir().unwrap();
    for are_gates_unknown in [true, false] {
        let caches = vec![MirroredRegistry { are_gates_unknown, ..cache("docker.io", None) }];
        let configs = configs(ContainerTool::Containerd, &ClientRegistry { caches, ..registry() });

        write_changed(folder.path(), "containerd/certs.d/", &configs).unwrap();

        let hosts = std::fs::read_to_string(folder.path().join("docker.io/hosts.toml")).unwrap();
        assert_eq!(hosts.parse::<toml::Table>().unwrap().contains_key("server"), are_gates_unknown, "{hosts}");
    }
}

/// The content of the file whose path ends so, for a mirror of Docker Hub.
fn mirror_file(tool: ContainerTool, falls_back: bool, end: &str) -> toml::Table {
    let all = files(tool, &ClientRegistry { caches: vec![cache("docker.io", Some(falls_back))], ..registry() });
    let (_, text) = all.iter().find(|(path, _)| path.ends_with(end)).expect("the tool has the file");
    text.parse().expect("the file is TOML")
}

#[test]
fn without_the_fallback_containerd_has_a_node_with_its_ca_and_login_as_its_server() {
    assert!(!mirror_file(ContainerTool::Containerd, true, "docker.io/hosts.toml").contains_key("server"));

    let hosts = mirror_file(ContainerTool::Containerd, false, "docker.io/hosts.toml");
    assert_eq!(hosts["server"].as_str(), Some("https://10.0.2.10"));
    assert_eq!(hosts["ca"].as_str(), Some("ca.crt"));
    assert_eq!(hosts["header"]["Authorization"].as_str(), Some("Basic Y2k6czNjcmV0"));
}

#[test]
fn without_the_fallback_podman_has_the_cache_as_the_location_of_the_original_name() {
    for (falls_back, prefix, location) in [(true, None, "docker.io"), (false, Some("docker.io"), "10.0.2.10/hub")] {
        let entry = &mirror_file(ContainerTool::Podman, falls_back, ".conf")["registry"][1];
        assert_eq!(entry.get("prefix").and_then(toml::Value::as_str), prefix);
        assert_eq!(entry["location"].as_str(), Some(location));
        assert_eq!(entry["mirror"][0]["location"].as_str(), Some("10.0.1.10:5000/hub"));
    }
}

#[test]
fn each_region_of_a_kubernetes_cluster_has_its_own_pods() {
    let machines = ["eu", "us"].map(|region| RegionMachines { region, server: format!("https://{region}1:5000") });
    let text = manifest(&registry(), &machines, "registry.example/portolan:1");
    for expected in [
        "  ca.crt: \"-----BEGIN CERTIFICATE-----\\nMII\\n-----END CERTIFICATE-----\\n\"\n",
        "  PORTOLAN_USER: \"ci\"\n  PORTOLAN_PASSWORD: \"s3cret\"\n",
        "  .dockerconfigjson: \"{\\\"auths\\\":{\\\"registry.example\\\":{\\\"auth\\\":\\\"Y2k6czNjcmV0\\\"}}}\"\n",
        "  name: portolan-mirrors-us\n",
        "        topology.kubernetes.io/region: 'us'\n",
        "        - --region=us\n        - --name=registry.example\n",
        "          value: \"https://us1:5000\"\n        - name: PORTOLAN_CA\n",
    ] {
        assert_eq!(text.matches(expected).count(), 1, "{expected}\n{text}");
    }
    assert_eq!(text.matches("kind: DaemonSet\n").count(), 2);
    assert_eq!(text.matches("        image: \"registry.example/portolan:1\"\n").count(), 2);
    let plain = ClientRegistry { ca: None, login: None, ..registry() };
    let text = manifest(&plain, &machines, "portolan");
    assert!(!text.contains('<') && !text.contains("Secret") && !text.contains("PORTOLAN_CA"), "{text}");
}

#[test]
fn a_private_key_in_the_file_of_the_ca_does_not_reach_the_clients() {
    let pair = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, pair.cert.pem() + &pair.signing_key.serialize_pem()).unwrap();

    assert_eq!(super::read_authorities(file.path()).unwrap(), pair.cert.pem());
}
