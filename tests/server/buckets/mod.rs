//! Backups and the archive in a bucket, as `docs/operate/buckets.md` describes them.

mod damage;
mod history;
mod lost_site;
mod outages;
mod promotion;
mod schedule;
mod servers;
mod site;
mod standby;
mod tools;
mod writer;
