use super::{Family, RowWrite, Writes, open};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use std::time::{Duration, Instant};

#[test]
fn a_list_does_not_step_over_expired_tags_for_long() {
    let folder = tempfile::tempdir().unwrap();
    let state = open(folder.path());
    let keys = || (0..50_000_u32).map(|number| number.to_be_bytes().to_vec());
    let write = |rows: Vec<RowWrite>| state.write(&Writes { rows, ..Writes::default() }, &[]).unwrap();
    write(keys().map(|key| RowWrite::Put(Family::Tags, key, Vec::new())).collect());
    state.checkpoint().unwrap();
    write(keys().skip(1).map(|key| RowWrite::Delete(Family::Tags, key)).collect());

    set_perf_stats(PerfStatsLevel::EnableCount);
    let skipped_by_list = || {
        let mut counters = PerfContext::default();
        counters.reset();
        assert_eq!(state.read(|view| view.scan(Family::Tags, &[], None, 10)).unwrap().len(), 1);
        counters.metric(PerfMetric::InternalDeleteSkippedCount)
    };
    assert_eq!(skipped_by_list(), 49_999);

    state.compact_deletions().unwrap();

    let deadline = Instant::now() + Duration::from_secs(60);
    while skipped_by_list() > 0 {
        assert!(Instant::now() < deadline, "the deleted rows remain");
    }
}
