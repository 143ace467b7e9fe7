//! A reader of the pages, who types their commands into terminals.

use super::markdown::{Snippet, blocks, commands, read};
use super::output::{compare, wait_until_shown};
use super::tables::{CHECKS, ELSEWHERE, OPTIONAL, PageGroup, SCENES, SERVERS};
use super::terminal::Terminal;
use super::workspace::Workspace;
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Error, Result, tool, wait};
use std::fs;
use std::time::Duration;

/// Time limit for a new cluster to become healthy.
const WITHIN: Duration = Duration::from_secs(60);

/// Runs the commands of a group, and checks their configuration files.
///
/// # Errors
/// With the place of the first command that fails. Its output is printed.
pub(super) async fn follow(group: &'static PageGroup, test: &str) -> Result<()> {
    let workspace = Workspace::new(group)?;
    let terminal = workspace.terminal(0, "reader.log", false)?;
    let mut reader = Reader { group, terminal, servers: Vec::new(), has_engine: false, workspace };
    let result = reader.follow(test).await;
    // The container engine, which is the first server, has to remove its mounts, also after a failure.
    while let Some(server) = reader.servers.pop() {
        server.interrupt().await?;
    }
    result
}

struct Reader {
    group: &'static PageGroup,
    /// For commands that end.
    terminal: Terminal,
    /// For commands that run until Ctrl-C, one each.
    servers: Vec<Terminal>,
    /// Whether the container engine runs.
    has_engine: bool,
    // The last field, so that the processes end before their files are removed.
    workspace: Workspace,
}

impl Reader {
    async fn follow(&mut self, test: &str) -> Result<()> {
        self.start_engine(test).await?;
        for page in self.group.pages {
            for block in blocks(page, &read(page)?) {
                self.process(&block).await?;
            }
        }
        Ok(())
    }

    async fn start_engine(&mut self, test: &str) -> Result<()> {
        let Some([_, server, command, ready]) = self.group.engine else { return Ok(()) };
        if tool::installed_or_skip(server, test) && tool::root_or_skip(test) {
            let mut terminal = self.workspace.terminal(0, "engine.log", false)?;
            terminal.enter(command).await?;
            terminal.wait_for(ready).await?;
            self.servers.push(terminal);
            self.has_engine = true;
        }
        Ok(())
    }

    /// Runs the commands of a block, or checks the configuration file in it.
    async fn process(&mut self, block: &Snippet) -> Result<()> {
        let language = block.language.as_str();
        if block.has_commands() {
            for command in commands(block) {
                self.run_command(&command).await.map_err(|error| failure(&command, &error))?;
            }
        } else if language == "toml" && block.text.starts_with("[node]") {
            self.workspace.configure(&block.text).map_err(|error| failure(block, &error))?;
        } else if let Some((_, program, command)) = CHECKS.iter().find(|(known, ..)| *known == language)
            && self.is_available(program, &block.place)
        {
            fs::write(self.workspace.checkout().join("block"), self.workspace.adapt(0, &block.text))?;
            self.terminal.run(command).await.map_err(|error| failure(block, &error))?;
        }
        Ok(())
    }

    async fn run_command(&mut self, command: &Snippet) -> Result<()> {
        let shown = if has_scene(command) { String::new() } else { self.workspace.adapt(0, &command.shown) };
        if let Some((_, ready)) = SERVERS.iter().find(|(words, _)| command.text.starts_with(words)) {
            let first = self.servers.len();
            self.serve(&command.text, ready).await?;
            return compare(&shown, self.servers[first].output());
        }
        let program = command.text.trim_start_matches("sudo ").split(' ').next().unwrap_or_default();
        if is_elsewhere(command) || !self.is_available(program, &command.place) {
            return Ok(());
        }
        let line = self.workspace.adapt(0, &command.text);
        wait_until_shown(&shown, async || self.terminal.output_of(&line).await).await
    }

    /// Whether a program is installed. Programs of Portolan, of bash and of every Debian system are.
    fn is_available(&self, program: &str, place: &str) -> bool {
        match self.group.engine {
            Some([client, ..]) if client == program => self.has_engine,
            _ => !OPTIONAL.contains(&program) || tool::installed_or_skip(program, place),
        }
    }

    /// Runs a command on all machines until Ctrl-C, and pushes an image to the new cluster.
    async fn serve(&mut self, command: &str, ready: &str) -> Result<()> {
        let running = self.servers.len();
        for machine in 0..self.group.machines.len() {
            let mut terminal = self.workspace.terminal(machine, &format!("server-{}.log", running + machine), true)?;
            terminal.enter(&self.workspace.adapt(machine, command)).await?;
            self.servers.push(terminal);
        }
        for terminal in &mut self.servers[running..] {
            terminal.wait_for(ready).await?;
        }
        let (program, registry) = (binary().display().to_string(), self.workspace.adapt(0, self.group.registry));
        let client = Registry::new(&registry, WITHIN);
        let server = format!("http://{registry}");
        wait::until("a healthy cluster", WITHIN, async || {
            let status = ["cluster", "status", "--server", &server];
            tool::run(WITHIN, &program, &status).await.map_err(|error| error.to_string())?;
            // A node refuses pushes for a moment after the election of the first leader.
            let ready = client.get("/readyz/write").await.map_err(|error| error.to_string())?.status();
            if ready.is_success() { Ok(()) } else { Err(ready.to_string()) }
        })
        .await?;
        let image = Image::seeded(1, &[100_000]);
        fs::write(self.workspace.checkout().join("layer.tar.gz"), &image.layers[0].bytes)?;
        client.push("team/app", "v1", &image).await?;
        Ok(())
    }
}

/// Prints what failed, because the test harness shows the line breaks of an error as `\n`.
pub(super) fn failure(snippet: &Snippet, error: &Error) -> String {
    eprintln!("{}:\n{}\n\n{error}", snippet.place, snippet.text.trim_end());
    format!("{} fails", snippet.place)
}

/// Whether a scene checks the shown output of a command.
pub(super) fn has_scene(command: &Snippet) -> bool {
    SCENES.iter().any(|(page, _)| command.place.starts_with(page))
}

/// Whether a command runs in another test.
pub(super) fn is_elsewhere(command: &Snippet) -> bool {
    ELSEWHERE.iter().any(|(words, _)| command.text.starts_with(words))
}
