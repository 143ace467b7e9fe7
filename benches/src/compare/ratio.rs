//! Relates the results of servers under the same load.

use super::outcome::{Bar, Better, Case, Chart};
use super::target::REGISTRIES;
use portolan_test_kit::report::stats;

/// Stands for the registry for comparison that has the best result under a load.
pub const BEST_REGISTRY: &str = "best registry";

/// Returns the result of a server under a load, if it has one. The name may be [`BEST_REGISTRY`].
#[must_use]
pub fn result_of<'a>(chart: &Chart, case: &'a Case, server: &str) -> Option<&'a Bar> {
    let measured = |name: &str| case.of(name).filter(|bar| !bar.values.is_empty());
    if server != BEST_REGISTRY {
        return measured(server);
    }
    let registries = REGISTRIES.into_iter().filter_map(measured);
    let by_median = |a: &&Bar, b: &&Bar| a.median().total_cmp(&b.median());
    match chart.better {
        Better::Higher => registries.max_by(by_median),
        Better::Lower => registries.min_by(by_median),
    }
}

/// Returns the median ratio of the results of two servers under a load. The names may be [`BEST_REGISTRY`].
#[must_use]
pub fn ratio(chart: &Chart, case: &Case, (ours, theirs): (&str, &str)) -> Option<f64> {
    let values = |server: &str| result_of(chart, case, server).map(|bar| bar.values.as_slice());
    stats::median_ratio(values(ours)?, values(theirs)?)
}

#[cfg(test)]
mod tests {
    use super::{BEST_REGISTRY, ratio, result_of};
    use crate::compare::outcome::{Better, Chart};
    use crate::compare::target::{DISTRIBUTION, DOCKER_REGISTRY, NGINX, PORTOLAN_1, ZOT};

    /// A chart with rates and CPU seconds for 100 requests.
    fn chart(results: &[(&str, &[f64], f64)]) -> Chart {
        let mut chart = Chart::new("x", "Reads".to_owned(), ("requests/s", Better::Higher), String::new());
        for (server, values, cpu_seconds) in results {
            let bar = chart.bar("8 clients", server);
            (bar.values, bar.requests, bar.cpu_seconds) = (values.to_vec(), 100, *cpu_seconds);
        }
        chart
    }

    #[test]
    fn the_best_registry_has_the_best_median_and_is_neither_portolan_nor_nginx() {
        let results: [(&str, &[f64], f64); 5] = [
            (PORTOLAN_1, &[900.0], 1.0),
            (NGINX, &[990.0], 1.0),
            (DISTRIBUTION, &[100.0, 100.0, 800.0], 1.0),
            (ZOT, &[300.0], 1.0),
            (DOCKER_REGISTRY, &[], 1.0),
        ];
        let mut chart = chart(&results);
        let best = |chart: &Chart| result_of(chart, &chart.cases[0], BEST_REGISTRY).map(|bar| bar.name.clone());
        assert_eq!(best(&chart).as_deref(), Some(ZOT));
        assert_eq!(ratio(&chart, &chart.cases[0], (PORTOLAN_1, BEST_REGISTRY)), Some(3.0));
        assert_eq!(ratio(&chart, &chart.cases[0], (PORTOLAN_1, DOCKER_REGISTRY)), None, "it has no result");
        chart.better = Better::Lower;
        assert_eq!(best(&chart).as_deref(), Some(DISTRIBUTION));
        chart.cases[0].bars.truncate(2);
        assert_eq!(best(&chart), None);
    }
}
