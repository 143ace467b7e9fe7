//! Common state of the scenarios: the load, the time limit, the progress bar and the charts.

use super::load::Sample;
use super::options::ScenarioSelection;
use super::outcome::{Bar, Better, Chart, Part};
use super::plan::{Plan, TimeLimit};
use super::target::Target;
use indicatif::{ProgressBar, ProgressStyle};
use portolan_test_kit::Result;
use portolan_test_kit::report::plot::Plot;
use std::time::Duration;

/// A running benchmark.
pub struct Bench<P = Plan> {
    /// Size of the load.
    pub plan: P,
    /// Scenarios to run.
    pub selection: ScenarioSelection,
    /// Time limit of this part.
    pub time_limit: TimeLimit,
    /// Number of cores of the machine.
    pub cores: usize,
    charts: Vec<Chart>,
    skipped: Vec<String>,
    progress: ProgressBar,
}

/// A chart in progress.
#[derive(Clone, Copy, Debug)]
pub struct ChartId(usize);

impl<P> Bench<P> {
    /// Runs the scenarios of a part until its time limit, in seconds. The result names those that were skipped or
    /// failed.
    pub async fn run_part(
        name: &'static str,
        (plan, selection): (P, ScenarioSelection),
        seconds: u64,
        scenarios: impl AsyncFnOnce(&mut Self),
    ) -> (Part, Vec<Chart>) {
        let time_limit = TimeLimit::seconds(seconds);
        let mut bench = Self::new(plan, selection, time_limit);
        let ended = time_limit.run(Box::pin(scenarios(&mut bench))).await;
        if ended.is_none() {
            bench.skip("remaining scenarios: the time limit was reached".to_owned());
        }
        let (charts, skipped) = bench.finish();
        (Part { name, seconds: time_limit.elapsed(), bound_seconds: time_limit.limit(), skipped }, charts)
    }

    fn new(plan: P, selection: ScenarioSelection, time_limit: TimeLimit) -> Self {
        let style = ProgressStyle::with_template("{prefix} {bar:30} {elapsed} of at most {len} s · {msg}")
            .unwrap_or_else(|_| ProgressStyle::default_bar());
        let progress = ProgressBar::new(time_limit.limit() as u64).with_style(style);
        progress.enable_steady_tick(Duration::from_millis(500));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { plan, selection, time_limit, cores, charts: Vec::new(), skipped: Vec::new(), progress }
    }

    /// Runs a scenario if it is selected. Records its error, so that the others still run.
    pub async fn run(&mut self, name: &str, scenario: impl AsyncFnOnce(&mut Self) -> Result<()>) {
        if !self.selection.includes(name) {
            return;
        }
        let result = Box::pin(scenario(self)).await;
        if let Err(error) = result {
            self.skip(format!("remaining measurements of {name}: {error}"));
        }
    }

    /// Adds a chart.
    pub fn chart(
        &mut self,
        scenario: &'static str,
        title: impl Into<String>,
        (unit, better): (&'static str, Better),
        note: impl Into<String>,
    ) -> ChartId {
        self.charts.push(Chart::new(scenario, title.into(), (unit, better), note.into()));
        ChartId(self.charts.len() - 1)
    }

    /// Sets the target value of a chart.
    pub fn set_goal(&mut self, chart: ChartId, goal: f64) {
        self.charts[chart.0].goal = Some(goal);
    }

    /// Adds a plot below the bars of a chart.
    pub fn plot(&mut self, chart: ChartId, plot: Plot) {
        self.charts[chart.0].plots.push(plot);
    }

    /// Returns the bar of a load and a target.
    pub fn bar(&mut self, chart: ChartId, case: &str, target: &str) -> &mut Bar {
        self.charts[chart.0].bar(case, target)
    }

    /// Displays the next measurement of a target. Returns false if the remaining time is shorter than `duration`. The
    /// measurement is then skipped, which the result mentions.
    pub fn begin(&mut self, step: &str, target: &Target, duration: Duration) -> bool {
        self.enter(&format!("{step} · {}", target.name), duration)
    }

    /// Same as [`Bench::begin`], without a target.
    pub fn enter(&mut self, step: &str, duration: Duration) -> bool {
        self.progress.set_position(self.time_limit.elapsed() as u64);
        self.progress.set_message(step.to_owned());
        let fits = self.time_limit.allows(duration);
        if !fits {
            self.skip(format!("{step}: the time limit was reached"));
        }
        fits
    }

    /// Displays the current preparation.
    pub fn prepare(&mut self, step: &str) {
        self.progress.set_position(self.time_limit.elapsed() as u64);
        self.progress.set_message(format!("preparing: {step}"));
    }

    /// Prepares targets for a scenario, and returns those on which it succeeded. The result mentions the others.
    pub async fn prepare_each(
        &mut self,
        scenario: &str,
        targets: Vec<Target>,
        prepare: impl AsyncFn(&Target) -> Result<()>,
    ) -> Vec<Target> {
        let mut ready = Vec::new();
        for target in targets {
            self.prepare(&format!("{scenario} · {}", target.name));
            match prepare(&target).await {
                Ok(()) => ready.push(target),
                Err(error) => self.skip(format!("{scenario} · {}: {error}", target.name)),
            }
        }
        ready
    }

    /// Prints a message above the progress bar.
    pub fn print(&self, message: &str) {
        self.progress.suspend(|| eprintln!("{message}"));
    }

    /// Records a skipped measurement.
    pub fn skip(&mut self, measurement: String) {
        if !self.skipped.contains(&measurement) {
            self.skipped.push(measurement);
        }
    }

    /// Records skipped measurements.
    pub fn skip_all(&mut self, measurements: &[String]) {
        for measurement in measurements {
            self.skip(measurement.clone());
        }
    }

    /// Adds a value with the sample from which it was computed.
    pub fn add(&mut self, chart: ChartId, case: &str, target: &str, value: f64, sample: &Sample) {
        let cores = self.cores;
        self.charts[chart.0].bar(case, target).add(value, sample, cores);
    }

    /// Adds a value without a sample.
    pub fn add_value(&mut self, chart: ChartId, case: &str, target: &str, value: f64) {
        let bar: &mut Bar = self.charts[chart.0].bar(case, target);
        bar.values.push(value);
    }

    /// Records an error outside of a sample.
    pub fn add_error(&mut self, chart: ChartId, case: &str, target: &str, error: &portolan_test_kit::Error) {
        let bar = self.charts[chart.0].bar(case, target);
        bar.errors += 1;
        bar.first_error.get_or_insert(error.to_string());
    }

    /// Returns the charts and the skipped measurements.
    fn finish(mut self) -> (Vec<Chart>, Vec<String>) {
        self.progress.finish_and_clear();
        self.charts.retain(|chart| !chart.cases.is_empty());
        (self.charts, self.skipped)
    }
}

/// Flushes the page cache to the disk, so that the writes of one server do not slow down the next. Returns the duration
/// in seconds.
///
/// # Errors
/// The runtime is stopping.
pub async fn flush_disks() -> Result<f64> {
    let started = std::time::Instant::now();
    tokio::task::spawn_blocking(rustix::fs::sync).await?;
    Ok(started.elapsed().as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::{Bench, ScenarioSelection, Target, TimeLimit};
    use portolan_test_kit::Result;

    #[tokio::test]
    async fn a_target_that_cannot_be_prepared_is_left_out_and_named() {
        let targets = ["a", "b", "c"].map(|name| Target { name, ..Target::default() });
        let prepare =
            async |target: &Target| -> Result<()> { if target.name == "b" { Err("disk full".into()) } else { Ok(()) } };
        let mut bench = Bench::new((), ScenarioSelection::default(), TimeLimit::seconds(60));
        let ready = bench.prepare_each("blobs", targets.into(), prepare).await;
        assert_eq!(ready.iter().map(|target| target.name).collect::<Vec<_>>(), ["a", "c"]);
        assert_eq!(bench.finish().1, ["blobs · b: disk full"]);
    }
}
