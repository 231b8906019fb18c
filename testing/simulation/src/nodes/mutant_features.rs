//! For each mutant (planted bug), the workloads and faults with which the simulation searches for it. A campaign with
//! random features also finds the mutants, but takes far longer.

use oarlock_kvserver::NodeMistake as It;

use super::features::Features;

/// The features that trigger `mistake`, including the workloads that detect it.
pub(crate) fn features_for(mistake: It) -> Features {
    let names = match mistake {
        It::BlockedClientsStayBlind => "jobs,full-disk",
        It::InvitesWhileStalled => "probes,full-disk",
        It::ConfirmsAtReset => "jobs",
        It::TrustsOwnUsers => "users,full-disk",
        It::DropsErrorsOfSettings => "settings,groups,cut-link,overlapping-faults",
        It::KeepsBlindSubscribers => "messages,isolation",
        It::ClosesGroupWithoutGap | It::SubscribesBeforeDrain => {
            "messages,group-changes,cut-link-under-removal"
        }
        It::TrustsFoundersClock | It::LaterClockWins => "expiry,group-changes,wrong-clock-at-start",
        It::ExpiresAtBothGroups => "expiry,group-changes",
        It::DependsOnTheMachine => "expiry",
        It::FailsWholeBatch => "registers,groups,cut-link",
        It::RelaysNoStep => "cut-link-under-move",
        It::RejoinsAfterRemoval => "removed-guest",
        It::KeepsDisplacedVoter => "rotation",
        It::BacksUpGroupByGroup => "backups,groups,slow-disk,overload",
        It::InvalidatesWithoutNames => "caches,isolation",
        It::RefusesSubscriptions => "idle-waiters,isolation",
        It::EncodesQuestionAsState => "caches,idle-waiters,full-disk,kill",
        It::FencesOnlyForOwnCache => "caches",
        It::WritesForDepartedClients | It::SendsWritesFromBeforePause => "late-writes,pause",
        It::KilledClientsGoOn | It::AnswersKillAtOnce => "client-kills",
        It::ForgetsLongReplies => "long-replies,kill,stop",
        It::SharesSlowSlotWithPipeline => "locks",
        It::TrustsGateways => "permissions,gateways",
        It::TakesEventsOfOldInterest => "new-channels,only-gateways",
        It::WaitsForSilentNode => "probes,only-gateways,pause",
    };
    names.parse().expect("these are names of features")
}
