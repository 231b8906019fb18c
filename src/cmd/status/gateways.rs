//! The table of gateways in `oarlock status`.

use oarlock_cli::table::aligned;
use oarlock_server::health::gateways::Gateway;
use oarlock_sync::display::listed;

pub(super) fn table(gateways: &[Gateway]) -> String {
    let row = |Gateway { name, address, version, clients, unreached }: &Gateway| {
        let reaches = match unreached[..] {
            [] => "all nodes".to_owned(),
            _ => format!("not {}", listed("node", unreached)),
        };
        [name.clone(), address.clone(), version.clone(), clients.to_string(), reaches]
    };
    aligned(
        ["gateway", "from", "version", "clients", "reaches"],
        &gateways.iter().map(row).collect::<Vec<_>>(),
    )
}
