//! A fault with its arguments, such as `kill eu-west-1` or `slow eu-west us-east 400ms`. Scenarios, reports and the
//! command line use this text form. [`crate::faults`] has the kinds.
//!
//! Nodes and regions have the names of the cluster. In the template of a schedule, `*` stands for any of them.

use crate::Result;
use crate::faults::arguments::Arguments;
use crate::faults::kind::{Heal, Reach};
use crate::faults::{ALL, Effect, Kind, World};
use crate::history::Micros;
use crate::invariants::Event;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// See the module.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Fault {
    kind: &'static Kind,
    arguments: Arguments,
}

/// The reason why a text is not a fault.
#[derive(Debug, thiserror::Error)]
pub enum ParseFaultError {
    /// No fault has this name.
    #[error("unknown fault {name:?}; known faults: {known}")]
    Name { name: String, known: String },
    /// The number of arguments is wrong.
    #[error("invalid arguments in {text:?}; usage: {usage}")]
    Form { text: String, usage: String },
    /// A value is invalid.
    #[error("{text:?}: {reason}")]
    Value { text: String, reason: String },
}

impl FromStr for Fault {
    type Err = ParseFaultError;

    fn from_str(text: &str) -> std::result::Result<Self, ParseFaultError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (name, rest) = words.split_first().map_or(("", &[][..]), |(name, rest)| (*name, rest));
        let Some(kind) = ALL.iter().find(|kind| kind.name == name) else {
            let known = ALL.iter().map(|kind| kind.name).collect::<Vec<_>>().join(", ");
            return Err(ParseFaultError::Name { name: name.to_owned(), known });
        };
        let arguments = Arguments::parse(kind.parameters, rest)
            .map_err(|reason| ParseFaultError::Value { text: text.to_owned(), reason })?
            .ok_or_else(|| ParseFaultError::Form { text: text.to_owned(), usage: kind.usage() })?;
        Ok(Self { kind, arguments })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.kind.name, self.arguments)
    }
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{self}`")
    }
}

impl PartialEq for Fault {
    fn eq(&self, other: &Self) -> bool {
        self.kind.name == other.kind.name && self.arguments == other.arguments
    }
}

impl TryFrom<String> for Fault {
    type Error = ParseFaultError;

    fn try_from(text: String) -> std::result::Result<Self, ParseFaultError> {
        text.parse()
    }
}

impl From<Fault> for String {
    fn from(fault: Fault) -> Self {
        fault.to_string()
    }
}

impl Fault {
    /// The first word of the text form.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.kind.name
    }

    #[must_use]
    pub fn kind(&self) -> &'static Kind {
        self.kind
    }

    #[must_use]
    pub fn arguments(&self) -> &Arguments {
        &self.arguments
    }

    /// The arguments, to replace the placeholders of a template.
    pub(crate) fn arguments_mut(&mut self) -> &mut Arguments {
        &mut self.arguments
    }

    /// Whether the fault is permanent.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        self.kind.reach == Reach::LosesRegion
    }

    /// Whether the fault can be injected now: its requirements are met, and its node is not stopped.
    #[must_use]
    pub fn is_possible(&self, world: &World<'_>) -> bool {
        let is_usable = |node: usize| {
            let stops_it = self.kind.reach == Reach::StopsNode;
            world.cluster.is_running(node) && !(stops_it && world.has_decisive_vote(node))
        };
        let node = self.arguments.node().map(|name| world.node(name));
        node.is_none_or(|node| node.is_ok_and(is_usable)) && (self.kind.is_possible)(&self.arguments, world)
    }

    /// Injects the fault.
    ///
    /// # Errors
    /// When the fault cannot be injected. It may then be half done, and the run is invalid.
    pub async fn inject(&self, world: &mut World<'_>) -> Result<Injected> {
        let id = world.begin();
        let injected = (self.kind.inject)(&self.arguments, world).await;
        let (effect, undo) = injected.map_err(|error| format!("{self}: {error}"))?;
        world.record_effect(id, &effect);
        let mut sides = world.sides();
        sides.minority.extend(&effect.isolated);
        Ok(Injected {
            fault: self.clone(),
            id,
            effect,
            stops_writes: sides.stops_writes,
            minority: sides.minority,
            undo: Some(undo),
        })
    }
}

/// An active fault.
pub struct Injected {
    fault: Fault,
    id: u64,
    effect: Effect,
    stops_writes: bool,
    minority: Vec<usize>,
    undo: Option<Box<dyn Heal>>,
}

impl Injected {
    /// Ends the fault and waits until the stopped nodes are ready.
    ///
    /// # Errors
    /// When they do not become ready, which is a finding.
    pub async fn heal(&mut self, world: &mut World<'_>) -> Result<()> {
        let Some(undo) = self.undo.take() else { return Ok(()) };
        let healed = undo.heal(world, &mut self.effect).await;
        world.remove_fault(self.id).await?;
        Ok(healed.map_err(|error| format!("healing {}: {error}", self.fault))?)
    }

    #[must_use]
    pub fn fault(&self) -> &Fault {
        &self.fault
    }

    /// Description of the effect.
    #[must_use]
    pub fn description(&self) -> &str {
        &self.effect.description
    }

    /// Forbidden behavior that the fault itself observed, such as a node that served damaged files.
    #[must_use]
    pub fn node_errors(&self) -> &[(usize, String)] {
        &self.effect.node_errors
    }

    /// The fault as evidence for the invariants. Its `stops_writes` and `minority` include all faults that were active
    /// when it began. An event with permanent damage has no end. Call this after the end of the fault, when it is known
    /// which nodes have died.
    #[must_use]
    pub fn event(&self, begin: Micros, end: Option<Micros>) -> Event {
        let Effect { nodes, wiped, damaged, leaving, damage_remains, rights, .. } = self.effect.clone();
        let end = end.filter(|_| !damage_remains);
        let (fault, kind) = (self.fault.to_string(), self.fault.name().to_owned());
        let (stops_writes, minority) = (self.stops_writes, self.minority.clone());
        Event {
            fault,
            kind,
            begin,
            end,
            active_from: None,
            healing_from: None,
            nodes,
            stops_writes,
            minority,
            wiped,
            damaged,
            leaving,
            rights: rights.into_iter().map(|history| history.since_start_of_run(begin)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::Fault;
    use crate::faults::ALL;
    use crate::faults::arguments::Parameter;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};
    use std::time::Duration;

    /// A random value of a parameter.
    fn random_value(parameter: Parameter, random: &mut StdRng) -> String {
        let mut time =
            || portolan_units::exact::duration(Duration::from_millis(random.random_range(1..10_000_000_000)));
        match parameter {
            Parameter::Node => "eu-west-1".to_owned(),
            Parameter::Region => ["eu-west", "us-east"].choose(random).unwrap().to_string(),
            Parameter::Time => time().to_string().replace(' ', ""),
            Parameter::Offset => format!("-{}", time().to_string().replace(' ', "")),
            Parameter::Share => random.random::<f64>().to_string(),
            Parameter::Rate => format!("{}bit", random.random_range(1..1_000) * 10_u64.pow(random.random_range(0..8))),
            Parameter::Size => (random.random_range(1..1_u64 << 50) >> random.random_range(0..40)).to_string(),
            Parameter::Pattern => "raft/*.log".to_owned(),
            Parameter::File => "MANIFEST".to_owned(),
        }
    }

    #[test]
    fn random_faults_survive_a_round_trip_through_text_and_json() {
        let seed = 20_261_121;
        eprintln!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        for kind in ALL.iter().cycle().take(2_000) {
            let with_optional = random.random_bool(0.5);
            let parameters = kind.parameters.iter().filter(|parameter| with_optional || !parameter.is_optional());
            let text = parameters
                .fold(kind.name.to_owned(), |text, one| format!("{text} {}", random_value(*one, &mut random)));
            let fault: Fault = text.parse().unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(fault.name(), kind.name);
            assert_eq!(fault.to_string().parse::<Fault>().unwrap(), fault, "{text}");
            let json = serde_json::to_string(&fault).unwrap();
            assert_eq!(serde_json::from_str::<Fault>(&json).unwrap(), fault, "{json}");
        }
    }

    #[test]
    fn the_text_form_is_stable_for_recorded_runs() {
        for (text, recorded) in [
            ("kill-all", "kill-all"),
            ("lossy a b 5%", "lossy a b 0.05"),
            ("thin a b 10mbit", "thin a b 10mbit"),
            ("flap a b 2000ms", "flap a b 2s"),
            ("clock a-1 -1day", "clock a-1 -1day"),
            ("memory a-1 256MiB", "memory a-1 256MiB"),
            ("failing-fsync a-1 raft/*.log", "failing-fsync a-1 raft/*.log"),
            ("damage-log a-1", "damage-log a-1"),
        ] {
            assert_eq!(text.parse::<Fault>().unwrap().to_string(), recorded);
        }
    }

    #[test]
    fn invalid_faults_are_refused_with_the_reason() {
        let refused = |text: &str| text.parse::<Fault>().unwrap_err().to_string();
        for text in ["", "explode a-1"] {
            assert!(refused(text).contains("known faults: kill, kill-all, "), "{text}");
        }
        for text in ["kill", "kill a-1 b-1", "kill-all a-1"] {
            assert!(refused(text).contains("usage: kill"), "{text}");
        }
        for text in ["slow a b fast", "lossy a b 200%", "clock a-1 90s", "clock a-1 +", "thin a b 5", "memory a-1 big"]
        {
            assert!(refused(text).contains(text), "{text}");
        }
    }
}
