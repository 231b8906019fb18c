//! Tells a service manager that the start has succeeded.

/// Lets `systemctl start` return. Without such a manager it does nothing.
pub(crate) fn announce() {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        log::warn!("cannot notify the service manager that startup has succeeded: {error}");
    }
}
