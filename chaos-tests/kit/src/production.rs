//! A cluster as a team runs it, built with the commands and the configurations of the manual.
//!
//! ```text
//!  workstation ─── 192.0.2.0/24 ─── balancer ─── 10.0.0.0/16 ─┬─ eu-west-1, eu-west-2
//!                             registry.example.org:5000       ├─ us-east-1
//!                                                             └─ ap-south-1
//! ```
//!
//! The workstation reaches only the balancer, and no machine reaches the host. All machines share the folder `/mnt`.

mod docker;
mod machine;
mod manual;

pub use docker::CurrentDocker;
pub use machine::Machine;
pub use manual::example;

use crate::cluster::{PATIENT, fast_changes};
use crate::installed::folder_or_skip;
use crate::{Result, tool};
use futures::future::try_join_all;
use std::path::PathBuf;
use tempfile::TempDir;

/// The machines of the nodes, with the names and addresses of the manual.
const NODES: [(&str, &str); 4] =
    [("eu-west-1", "10.0.1.10"), ("us-east-1", "10.0.2.10"), ("ap-south-1", "10.0.3.10"), ("eu-west-2", "10.0.1.11")];

/// Positions in [`Production::nodes`].
pub const EU: usize = 0;
pub const US: usize = 1;
pub const AP: usize = 2;
pub const SECOND_EU: usize = 3;

/// The issuer of the certificates that clients see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certificates {
    /// A company, for the name of the registry only. The workstation trusts its root, and the nodes do not.
    Company,
    /// The CA that the cluster generates.
    Cluster,
    /// The cluster, with an intermediate CA of the company that may sign no further CA.
    Intermediate,
}

/// The machines of the set-up. Dropping it removes them.
pub struct Production {
    /// Has the clients. After [`Self::install`], it is signed in as `admin`, whose password is in `~/password`.
    pub workstation: Machine,
    pub nodes: Vec<Machine>,
    pub balancer: Machine,
    certificates: Certificates,
    system: PathBuf,
    // The last field, so that the processes end before their files are removed.
    folder: TempDir,
}

impl Production {
    /// Boots the machines and installs the cluster. If this machine cannot run them, prints that the test is skipped.
    ///
    /// # Errors
    /// When a step of the manual fails.
    pub async fn start_or_skip(certificates: Certificates) -> Result<Option<Self>> {
        let Some(production) = Self::boot_or_skip(certificates).await? else { return Ok(None) };
        production.install("").await?;
        Ok(Some(production))
    }

    /// The same without a cluster.
    ///
    /// # Errors
    /// When a machine does not boot.
    pub async fn boot_or_skip(certificates: Certificates) -> Result<Option<Self>> {
        const NAME: &str = "the production set-up";
        let system = folder_or_skip("PORTOLAN_CURRENT_DEBIAN", NAME).filter(|_| tool::root_or_skip(NAME));
        let Some(system) = system else { return Ok(None) };
        let folder = TempDir::with_prefix("portolan-production")?;
        let boot = |name| Machine::boot(name, folder.path(), &system);

        let balancer = boot("balancer").await?;
        for (bridge, address) in [("office", "192.0.2.1/24"), ("nodes", "10.0.0.1/16")] {
            balancer
                .run(&format!("ip link add {bridge} up type bridge; ip address add {address} dev {bridge}"))
                .await?;
        }
        balancer.run("issue_ca root root; issue_ca issuing root pathlen:0; issue_server registry").await?;

        let workstation = boot("workstation").await?;
        workstation.plug_into(&balancer, "office", "192.0.2.10/24").await?;

        let settings = fast_changes().into_iter().chain([(PATIENT.0, PATIENT.1.to_owned())]);
        let settings: String = settings.map(|(key, value)| format!("{key}={value}\n")).collect();
        let mut nodes = Vec::new();
        for (name, address) in NODES {
            let node = boot(name).await?;
            node.plug_into(&balancer, "nodes", &format!("{address}/16")).await?;
            node.run("ip route add default via 10.0.0.1; install -Dt /etc/portolan /mnt/company/registry.*").await?;
            node.write("/etc/default/portolan", &settings)?;
            nodes.push(node);
        }
        Ok(Some(Self { workstation, nodes, balancer, certificates, system, folder }))
    }

    /// Boots a further machine in the network of the workstation.
    ///
    /// # Errors
    /// When it does not boot.
    pub async fn add_machine(&self, name: &str, address: &str) -> Result<Machine> {
        let machine = Machine::boot(name, self.folder.path(), &self.system).await?;
        machine.plug_into(&self.balancer, "office", &format!("{address}/24")).await?;
        Ok(machine)
    }

    /// Boots a further machine in the network of the nodes.
    ///
    /// # Errors
    /// When it does not boot.
    pub async fn add_machine_beside_nodes(&self, name: &str, address: &str) -> Result<Machine> {
        let machine = Machine::boot(name, self.folder.path(), &self.system).await?;
        machine.plug_into(&self.balancer, "nodes", &format!("{address}/16")).await?;
        Ok(machine)
    }

    /// Follows the manual from `cluster create` to the first login. Each node also gets these options.
    ///
    /// # Errors
    /// When a step fails.
    pub async fn install(&self, options: &str) -> Result<()> {
        let first = &self.nodes[EU];
        let created = first.run(&format!("{} {options}", self.create_command()?)).await?;
        let password = created.split_whitespace().last().ok_or("no password")?;
        self.workstation.write("password", password)?;
        first.run("systemctl start portolan").await?;

        let further = first.run("eventually portolan cluster token --region eu-west").await?;
        let joins = self.nodes[1..].iter().zip(join_commands(&created).chain(join_commands(&further)));
        try_join_all(
            joins.map(async |(node, join)| node.run(&format!("{join} {options}; systemctl start portolan")).await),
        )
        .await?;
        first.run("eventually prints 'survives: any one region, ' portolan cluster status").await?;

        self.distribute_trust().await?;
        self.route_to("eu-west").await?;
        let login = example("docs/routing.md", "sh", "portolan login")?;
        first.run("eventually portolan cluster status").await?;
        self.workstation.run(&format!("export PORTOLAN_PASSWORD=$(<password)\n{login}")).await?;
        self.workstation.run("echo 'export PORTOLAN_SERVER=$REGISTRY' >>.profile").await.map(drop)
    }

    fn create_command(&self) -> Result<String> {
        let (word, more) = match self.certificates {
            Certificates::Company => ("--tls-cert", ""),
            Certificates::Cluster => ("--https-names", ""),
            Certificates::Intermediate => {
                ("--https-names", "--ca-cert /mnt/company/issuing.pem --ca-key /mnt/company/issuing.key")
            }
        };
        Ok(format!("{} {more}", example("docs/install.md", "sh", word)?.trim_end()))
    }

    /// Gives the balancer and the workstation the CA.
    ///
    /// # Errors
    /// When a step fails.
    pub async fn distribute_trust(&self) -> Result<()> {
        if self.certificates == Certificates::Cluster {
            // With the program under test, also if the node runs a release.
            let script = example("docs/clients.md", "sh", "trust-registry.sh")?;
            self.nodes[EU]
                .run(&format!("cd /mnt; cp /var/lib/portolan/trust/ca.pem .; PATH=/opt:$PATH\n{script}"))
                .await?;
            self.workstation.run("sh /mnt/trust-registry.sh").await?;
        } else {
            let copy = "tee /mnt/ca.pem /usr/local/share/ca-certificates/company.crt </mnt/company/root.pem";
            self.workstation.run(&format!("{copy}; update-ca-certificates")).await?;
        }

        let files = "cp /mnt/ca.pem /etc/haproxy; cat /mnt/company/registry.{pem,key} >/etc/haproxy/registry.pem";
        self.balancer.run(files).await.map(drop)
    }

    /// Starts the balancer of a region in place of the previous one, as if DNS had chosen that region.
    ///
    /// # Errors
    /// When no node answers through it.
    pub async fn route_to(&self, region: &str) -> Result<()> {
        let mode = if self.certificates == Certificates::Company { "mode http" } else { "mode tcp" };
        let mut config = String::new();
        for line in example("docs/routing.md", "haproxy", mode)?.lines() {
            let is_elsewhere = line.trim_start().starts_with("server ") && !line.contains(region);
            config.extend([line.trim_end_matches(" backup"), if is_elsewhere { " backup\n" } else { "\n" }]);
        }

        self.balancer.write("/etc/haproxy/haproxy.cfg", config)?;
        self.balancer.run("stop haproxy; serve haproxy haproxy -db -f /etc/haproxy/haproxy.cfg").await?;
        self.workstation.run("eventually curl -fsS https://$REGISTRY/readyz").await.map(drop)
    }

    /// Kills nodes, and gives their machines empty disks.
    ///
    /// # Errors
    /// When a process does not end.
    pub async fn lose(&self, nodes: &[usize]) -> Result<()> {
        let script = "stop portolan KILL; rm -rf /var/lib/portolan /etc/portolan/portolan.toml";
        try_join_all(nodes.iter().map(|node| self.nodes[*node].run(script))).await.map(drop)
    }
}

/// The join commands in the output of a command.
pub fn join_commands(output: &str) -> impl Iterator<Item = &str> {
    output.lines().map(str::trim).filter(|line| line.contains("portolan cluster join ptl1."))
}
