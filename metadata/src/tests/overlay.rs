//! Reading through an overlay gives the same result as writing its changes first.

use super::*;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

fn bound() -> impl Strategy<Value = Bound<Vec<u8>>> {
    let key = vec(0_u8..4, 0..3);
    prop_oneof![
        Just(Bound::Unbounded),
        key.clone().prop_map(Bound::Included),
        key.prop_map(Bound::Excluded)
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn an_overlay_scans_like_the_map_with_its_changes_written(
        base in btree_map(vec(0_u8..4, 0..3), vec(any::<u8>(), 0..2), 0..20),
        changes in vec((vec(0_u8..4, 0..3), proptest::option::of(vec(any::<u8>(), 0..2))), 0..20),
        start in bound(),
        end in bound(),
        limit in 0_usize..8,
    ) {
        let base = Memory { pairs: base, ..Memory::default() };
        let mut overlay = StateOverlay::new(&base);
        overlay.add(AppliedEntry { changes: changes.clone(), outcome: Ok(Outcome::Tick(())), needs_backup: false }).unwrap();

        let mut flat = base.clone();
        flat.write(changes.clone());

        let start = start.as_ref().map(Vec::as_slice);
        let end = end.as_ref().map(Vec::as_slice);
        prop_assert_eq!(overlay.scan(start, end, limit).unwrap(), flat.scan(start, end, limit).unwrap());
        for (key, _) in &changes {
            prop_assert_eq!(overlay.get(key).unwrap(), flat.get(key).unwrap());
        }

        let mut flushed_state = base.clone();
        flushed_state.write(overlay.into_changes());
        prop_assert_eq!(flushed_state.pairs, flat.pairs);
    }
}
