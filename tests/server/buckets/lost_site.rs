//! A site that has lost all its machines is restored from the bucket.

use std::thread::sleep;
use std::time::{Duration, SystemTime};

use oarlock_sync::display::Utc;
use redis::Commands as _;

use super::servers::{Fault, Kind};
use super::site::Site;
use super::writer::Writer;
use crate::support::processes::wait_for;

const PROMISED_LAG: Duration = Duration::from_secs(5);

fn all_machines_are_lost(kind: Kind) {
    let mut site = Site::start(kind, "--backup-every 365d --snapshot-log-bytes 65536");
    site.server.set(Fault::Slow(Duration::from_millis(50)));
    let leader = site.nodes.leader();
    let other = leader % 3 + 1;
    let writer = Writer::start(&site.nodes.client_addr(other));
    for line in ["group replicas 2", "group add", "group add"] {
        site.operate(other, line);
    }
    site.nodes.kill(leader);
    site.nodes.start_node(leader);
    site.operate(other, "group remove 2");
    sleep(PROMISED_LAG + Duration::from_secs(1));
    let lost_at = SystemTime::now();
    site.lose_all_machines();
    let moments = writer.end();
    site.server.set(Fault::None);

    let due = moments.partition_point(|moment| *moment < lost_at - PROMISED_LAG);
    let (id, keys) = site.restore(&[]).unwrap();
    site.nodes.start_node(id);
    let mut restored = site.nodes.redis(id);
    let found: usize = wait_for("it serves", || restored.exists((0..due).collect::<Vec<_>>()).ok());
    assert!(found == due && keys <= moments.len() + 1, "{found} of {due}, and {keys} in all");
    site.nodes.kill(id);

    let seed = fastrand::u64(..);
    let mut random = fastrand::Rng::with_seed(seed);
    let cluster = site.server.names("/group-3/")[0].split(['-', '/']).nth(1).unwrap().to_owned();
    for key in std::iter::repeat_with(|| random.usize(..due)).take(10) {
        let moment = format!("{:.6}", Utc(moments[key]));
        let restored = site.restore(&["--until", &moment, "--cluster-id", &cluster]);
        assert_eq!(restored.map(|(_, keys)| keys), Ok(key + 1), "seed {seed}");
    }
}

#[test]
#[ignore = "needs minio"]
fn with_minio_a_lost_site_is_restored_with_all_writes_and_to_any_point_in_time() {
    all_machines_are_lost(Kind::Minio);
}

#[test]
#[ignore = "needs garage"]
fn with_garage_a_lost_site_is_restored_with_all_writes_and_to_any_point_in_time() {
    all_machines_are_lost(Kind::Garage);
}
