use super::{Family, RowWrite, View, Writes, open, put};
use portolan_meta::codec::encode;
use portolan_meta::key;
use portolan_meta::overlay::Overlay;
use portolan_meta::policies::Policies;
use portolan_meta::policy::{PolicyRow, RepoPrefix};

fn with_copies(copies: u32) -> Writes {
    let row = encode(&PolicyRow { copies: Some(copies), ..PolicyRow::default() });
    Writes { rows: vec![RowWrite::Put(Family::Repos, key::policy(&RepoPrefix::default()), row)], ..Writes::default() }
}

fn copies(view: &dyn View) -> u32 {
    Policies::read(view).unwrap().below(&RepoPrefix::default()).copies
}

#[test]
fn policies_are_decoded_once_per_change_and_each_view_has_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    state.write(&with_copies(3), &[]).unwrap();
    state.read(|old| {
        state.write(&with_copies(4), &[]).unwrap();
        assert_eq!([copies(old), state.read(copies), copies(&state.latest())], [3, 4, 4]);
    });
    put(&state, Family::Tags, &[("a", "1")], 7);
    state.read(|view| {
        let mut overlay = Overlay::new(view);
        assert!(overlay.policy_cache().get().is_some(), "other writes keep the cache");
        overlay.absorb(with_copies(5));
        assert!(overlay.policy_cache().get().is_some(), "a change does not read the other policies again");
        assert_eq!([copies(&overlay), copies(view)], [5, 4]);
    });
    let (_, stamp) = state.read_stamped(copies);
    state.write(&with_copies(6), &[]).unwrap();
    assert!(!state.holds(&stamp));
    assert!(state.read(|view| view.policy_cache().get().is_some()));

    let removal = RowWrite::Delete(Family::Repos, key::policy(&RepoPrefix::default()));
    state.write(&Writes { rows: vec![removal], ..Writes::default() }, &[]).unwrap();
    assert!(state.read(Policies::read).unwrap().is_empty());
}
