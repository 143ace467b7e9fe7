//! A machine with current Debian, and with a network, files and processes of its own. Commands of the manual run on it
//! unchanged. `machine/profile.sh` has the functions of its shells.

use super::manual::checkout;
use crate::binary::binary;
use crate::{Result, tool};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::process::ChildStdout;

/// Time limit for a script, on a busy machine.
const SCRIPT_WITHIN: Duration = Duration::from_secs(600);

/// A running machine. Dropping it ends its processes.
pub struct Machine {
    pub name: String,
    folder: PathBuf,
    owner: Child,
    /// Id of its first process.
    pid: u32,
}

impl Machine {
    /// Boots a machine without a network. `folder` has the files of all machines, and `system` those of Debian.
    pub(super) async fn boot(name: &str, folder: &Path, system: &Path) -> Result<Self> {
        let mut owner = Command::new("unshare")
            .args(["--net", "--mount", "--uts", "--pid", "--kill-child", "bash"])
            .arg(checkout().join("chaos-tests/kit/machine/boot.sh"))
            .arg(name)
            .args([folder, system, &checkout(), &binary()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;

        let output = ChildStdout::from_std(owner.stdout.take().ok_or("no standard output")?)?;
        let pid = BufReader::new(output).lines().next_line().await?.ok_or_else(|| format!("{name} does not boot"))?;
        Ok(Self { name: name.to_owned(), folder: folder.join(name), owner, pid: pid.parse()? })
    }

    /// Connects this machine to a bridge of another one.
    pub(super) async fn plug_into(&self, switch: &Self, bridge: &str, address: &str) -> Result<()> {
        let Self { name, pid, .. } = self;
        let cable = format!("link add name {name} netns {} type veth peer name eth0 netns {pid}", switch.pid);
        tool::run(SCRIPT_WITHIN, "ip", &Vec::from_iter(cable.split(' '))).await?;

        switch.run(&format!("ip link set dev {name} master {bridge} up")).await?;
        self.run(&format!("ip address add {address} dev eth0; ip link set eth0 up")).await.map(drop)
    }

    /// The script that opens a shell on the machine.
    #[must_use]
    pub fn entrance(&self) -> PathBuf {
        self.folder.join("enter")
    }

    /// Runs a script as root, and returns its standard output.
    ///
    /// # Errors
    /// When one of its commands fails. The message has both outputs.
    pub async fn run(&self, script: &str) -> Result<String> {
        let mut command = tokio::process::Command::new(self.entrance());
        let running = command.arg(script).stdin(Stdio::null()).kill_on_drop(true).output();
        let output = tokio::time::timeout(SCRIPT_WITHIN, running).await;
        let output = output.map_err(|_| format!("{}: {script}: not done after {SCRIPT_WITHIN:?}", self.name))??;

        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        if output.status.success() {
            Ok(stdout.into_owned())
        } else {
            Err(format!("{}: {script}: {}\n{stdout}{stderr}", self.name, output.status).into())
        }
    }

    /// The path at which this process reaches a file of the machine. A relative one is in its home folder.
    #[must_use]
    pub fn path(&self, file: &str) -> PathBuf {
        format!("/proc/{}/root{}", self.pid, Path::new("/root").join(file).display()).into()
    }

    /// Writes a file of the machine.
    ///
    /// # Errors
    /// When its folder does not exist.
    pub fn write(&self, file: &str, content: impl AsRef<[u8]>) -> Result<()> {
        Ok(fs::write(self.path(file), content)?)
    }

    /// Installs another version of Portolan, which the node runs from its next start on.
    ///
    /// # Errors
    /// When the program cannot be copied.
    pub fn install(&self, program: &Path) -> Result<()> {
        let installed = self.path("/usr/bin/portolan");
        fs::remove_file(&installed)?;
        fs::copy(program, installed)?;
        Ok(())
    }

    /// Lets the machine reach a server of the test, at the same address. Its loopback interface must have that address.
    ///
    /// # Errors
    /// When the machine uses this port itself.
    pub fn forward(&self, server: SocketAddr) -> Result<()> {
        let listener = in_network_of(self.pid, move || std::net::TcpListener::bind(server))?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;

        // The tasks end with the runtime of the test.
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let mut onward = TcpStream::connect(server).await?;
                    client.set_nodelay(true)?;
                    onward.set_nodelay(true)?;
                    copy_bidirectional(&mut client, &mut onward).await
                });
            }
        });
        Ok(())
    }

    /// Lets the test reach an address as this machine does. Returns the loopback address that leads there.
    ///
    /// # Errors
    /// When no port is free.
    pub async fn expose(&self, server: SocketAddr) -> Result<SocketAddr> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let pid = self.pid;

        // The tasks end with the runtime of the test.
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let mut onward = in_network_of(pid, TcpSocket::new_v4)?.connect(server).await?;
                    client.set_nodelay(true)?;
                    onward.set_nodelay(true)?;
                    copy_bidirectional(&mut client, &mut onward).await
                });
            }
        });
        Ok(address)
    }
}

/// Creates a socket in the network of a process. A socket stays in the namespace of the thread that has created it.
fn in_network_of<T: Send + 'static>(
    pid: u32,
    create: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let network = File::open(format!("/proc/{pid}/ns/net"))?;
    let creating = std::thread::spawn(move || {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
        create()
    });
    creating.join().map_err(|_| io::Error::other("the thread has panicked"))?
}

impl Drop for Machine {
    fn drop(&mut self) {
        // This closes the input of the first process, which then ends. It fails only if that has happened before.
        let _ = self.owner.wait();
    }
}
