//! Compares the map with a plain B-tree, with many keys that share a position.

use super::*;

#[test]
fn the_map_agrees_with_a_plain_tree_while_it_grows_and_shrinks() {
    for seed in 0..12 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut map = KeyMap::default();
        let mut model = BTreeMap::new();
        for step in 0..12_000 {
            let key = Key::at(random.u64(..1 << seed), [random.u8(..3)].as_slice().into());
            assert_eq!(map.get(&key), model.get_key_value(&key), "seed {seed}");
            let later = model.range(Key::lowest_at(key.position())..).take(5);
            assert!(map.iter_from(key.position()).take(5).eq(later), "seed {seed}");

            if random.u32(..6000) < step {
                assert_eq!(map.remove(&key), model.remove_entry(&key), "seed {seed}");
            } else if model.insert(key.clone(), step).is_some() {
                *map.get_mut(&key).unwrap() = step;
            } else {
                map.add(key, step);
            }
            assert_eq!(map.len(), model.len(), "seed {seed}");
        }
        assert_eq!(map.into_entries().collect::<BTreeMap<_, _>>(), model, "seed {seed}");
    }
}
