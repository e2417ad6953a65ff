use fastrand::Rng;

use super::*;

type Map = SortedMap<u32, u32>;
type Model = BTreeMap<u32, u32>;

#[test]
fn random_changes_give_the_same_results_as_with_a_btree_map() {
    for keys in [3, 70, 200, 2_000] {
        let (mut map, mut model, mut random) = (Map::new(), Model::new(), Rng::with_seed(keys.into()));
        for step in 0..30_000 {
            let key = match step / 10_000 {
                0 => random.u32(..keys),
                1 => step % keys,
                _ => keys - step % keys,
            };
            let is_growing = step / 2_500 % 2 == 0;
            if (random.u8(..8) > 0) == is_growing {
                add(&mut map, &mut model, key, &mut random);
            } else {
                remove(&mut map, &mut model, key, &mut random);
            }
            assert_eq!((map.len(), map.get(&(key + 1))), (model.len(), model.get(&(key + 1))));
            if step % 50 == 0 {
                compare(&mut map, &mut model, keys, &mut random);
            }
        }
    }
}

#[test]
fn a_map_frees_the_memory_of_removed_entries() {
    let space = |map: &Map| map.chunks.iter().map(Vec::capacity).sum::<usize>();
    let mut map = Map::from_iter((0..6_400).map(|key| (key, 0)));
    assert_eq!(space(&map), 6_400);
    map.retain(|key, _| key % 16 == 0);
    assert_eq!((map.len(), space(&map)), (400, 800));
    map.retain(|_, _| false);
    assert_eq!((space(&map), map.chunks.capacity()), (4, 4));
}

#[test]
fn descending_keys_give_a_large_map_few_chunks() {
    let map = Map::from_iter((0..2_000_000).rev().map(|key| (key, 0)));
    assert!(map.keys().copied().eq(0..2_000_000));
    assert!(map.chunks.len() < 10_000 && map.chunks.iter().all(|chunk| chunk.len() <= 1_024));
}

#[test]
fn a_range_that_ends_before_its_start_is_empty() {
    let map = Map::from_iter((0..200).map(|key| (key, 0)));
    for (start, end) in [(5, 5), (63, 63), (64, 63), (150, 3), (300, 250)] {
        assert_eq!(map.range((Bound::Excluded(start), Bound::Excluded(end))).next(), None);
    }
}

fn add(map: &mut Map, model: &mut Model, key: u32, random: &mut Rng) {
    let value = random.u32(..1_000);
    if random.bool() {
        assert_eq!(map.insert(key, value), model.insert(key, value));
    } else {
        let expected = model.entry(key).and_modify(|it| *it += 1).or_insert(value);
        assert_eq!(map.entry(key).and_modify(|it| *it += 1).or_insert(value), expected);
    }
}

fn remove(map: &mut Map, model: &mut Model, key: u32, random: &mut Rng) {
    // It changes the values, so it shows whether each entry is visited once.
    let matches = |it: &u32, value: &mut u32| {
        *value += 1;
        it.abs_diff(key) < 80 || value.is_multiple_of(9)
    };
    match random.u32(..400) {
        0 => {
            let range = key / 2..key + 150;
            assert!(map.extract_if(range.clone(), matches).eq(model.extract_if(range, matches)));
        }
        1..50 => assert_eq!(map.pop_first(), model.pop_first()),
        50..100 => assert_eq!(map.pop_last(), model.pop_last()),
        100..120 => {
            assert_eq!(map.first_entry().map(|it| it.remove()), model.first_entry().map(|it| it.remove()))
        }
        _ => assert_eq!(map.remove(&key), model.remove(&key)),
    }
}

fn compare(map: &mut Map, model: &mut Model, keys: u32, random: &mut Rng) {
    assert!(map.chunks.len() == 1 || map.chunks.iter().all(|chunk| (1..=64).contains(&chunk.len())));
    assert_eq!(
        (map.first_key_value(), map.last_key_value()),
        (model.first_key_value(), model.last_key_value())
    );
    assert!(map.iter_mut().eq(model.iter_mut()));
    assert!(map.clone().into_iter().eq(model.clone()));
    assert_eq!(*map, Map::from_iter(model.clone()));
    assert_eq!(map.values().skip(1).len(), model.values().skip(1).len());
    compare_from_both_ends(map.iter(), model.iter(), random);

    let start = random.u32(..=keys);
    let end = random.u32(start + 1..keys + 2);
    let mut bound = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][random.usize(..3)];
    let range = (bound(start), bound(end));
    compare_from_both_ends(map.range(range), model.range(range), random);
    assert!(map.range_mut(range).eq(model.range_mut(range)));

    let (mut low, mut model_low) = (map.clone(), model.clone());
    for (part, expected) in [(low.split_off(&start), model_low.split_off(&start)), (low, model_low)] {
        assert_eq!((part.len(), part.last_key_value()), (expected.len(), expected.last_key_value()));
        assert!(part.iter().eq(&expected));
    }
}

fn compare_from_both_ends<T: fmt::Debug + PartialEq>(
    mut found: impl DoubleEndedIterator<Item = T>,
    mut expected: impl DoubleEndedIterator<Item = T>,
    random: &mut Rng,
) {
    let from_front = random.u8(..=4);
    loop {
        let (found, expected) = match random.u8(..4) < from_front {
            true => (found.next(), expected.next()),
            false => (found.next_back(), expected.next_back()),
        };
        assert_eq!(found, expected);
        if found.is_none() {
            return;
        }
    }
}
