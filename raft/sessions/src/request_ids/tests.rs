//! Which request ids are open, and when a new session begins.

use std::time::Duration;

use super::*;

#[virtual_time::test]
fn acked_below_is_the_lowest_open_number() {
    let ids = Arc::new(RequestIds::default());
    let first = ids.open().unwrap();
    let second = ids.open().unwrap();
    assert_eq!((first.seq, second.seq, second.acked_below()), (1, 2, 1));

    drop(first);
    let third = ids.open().unwrap();
    assert_eq!((third.seq, third.acked_below()), (3, 2));

    drop((second, third));
    let fourth = ids.open().unwrap();
    assert_eq!((fourth.seq, fourth.acked_below()), (4, 4));
}

#[virtual_time::test]
fn session_is_born_at_the_index_of_the_first_request() {
    let ids = Arc::new(RequestIds::default());
    ids.begin(|| 7);
    let number = ids.open().unwrap();
    assert_eq!(number.client.born, 7);
    ids.begin(|| panic!("the applied index is read once"));
    assert_eq!(ids.open().unwrap().client, number.client);
}

#[virtual_time::test]
fn full_window_gives_no_id_until_the_lowest_is_closed() {
    let ids = Arc::new(RequestIds::default());
    let mut open: Vec<_> = (0..WINDOW).map(|_| ids.open().unwrap()).collect();
    open.remove(5);
    assert!(ids.is_full() && ids.open().is_none(), "the lowest id is still open");
    let soon = Instant::now() + Duration::from_millis(10);
    assert!(ids.open_until(soon).is_none());

    let long = Instant::now() + Duration::from_secs(10);
    std::thread::scope(|scope| {
        let waits = scope.spawn(|| ids.open_until(long).unwrap().seq);
        open.remove(0);
        assert_eq!(waits.join().unwrap(), WINDOW + 1);
    });
}

#[virtual_time::test]
fn new_session_counts_from_one_and_ignores_ids_of_the_old_session() {
    let ids = Arc::new(RequestIds::default());
    let [first, second, third] = [(); 3].map(|()| ids.open().unwrap());
    let old = first.client;
    first.expire(9);
    let new = ids.open().unwrap();
    assert_ne!(new.client, old);
    assert_eq!((new.client.born, new.seq, new.acked_below()), (9, 1, 1));
    assert_eq!(second.acked_below(), 0, "an id of the old session acknowledges nothing");

    second.expire(12);
    drop(third);
    let next = ids.open().unwrap();
    assert_eq!((next.client, next.acked_below()), (new.client, 1), "no second renewal");
}
