//! Which runs can find a mutant. A search leaves the others out, since each takes seconds.

use oarlock_kvserver::NodeMistake as It;

use super::plan::Plan;
use super::theme::Theme;

/// Whether a run of `plan` has the cluster in which `mistake` is made, and clients that notice it.
pub(super) fn can_find(plan: &Plan, mistake: It) -> bool {
    let has_one_group = plan.groups == 1 && !plan.changes_groups;
    let (theme, has_shape) = match mistake {
        It::GoesByOwnLevel => (Theme::Jobs, plan.is_listed),
        It::WaitersStayBlind => (Theme::Jobs, has_one_group),
        It::InvitesWhileStalled | It::ConfirmsAtReset => (Theme::Jobs, true),
        It::TrustsOwnUsers => (Theme::Users, true),
        It::DropsErrorsOfSettings => (Theme::Users, plan.groups > 1),
        It::KeepsBlindSubscribers => (Theme::Messages, has_one_group),
        It::ClosesGroupWithoutGap | It::SubscribesBeforeDrain => {
            (Theme::Messages, plan.changes_groups)
        }
        It::TrustsFoundersClock | It::LaterClockWins => {
            (Theme::Expiry, plan.begins_with_wrong_clock)
        }
        It::ExpiresAtBothGroups => (Theme::Expiry, plan.changes_groups),
        It::DependsOnTheMachine => (Theme::Expiry, true),
        It::FailsWholeBatch | It::RelaysNoStep => (Theme::Groups, true),
        It::RejoinsAfterRemoval | It::KeepsDisplacedVoter => (Theme::Operators, plan.is_listed),
        It::BacksUpGroupByGroup => (Theme::Operators, true),
        It::InvalidatesWithoutNames | It::RefusesSubscriptions | It::EncodesQuestionAsState => {
            (Theme::Caches, true)
        }
        It::FencesOnlyForOwnCache => (Theme::Caches, !plan.changes_groups),
        It::WritesForDepartedClients
        | It::SendsWritesFromBeforePause
        | It::KilledClientsGoOn
        | It::AnswersKillAtOnce => (Theme::LateWrites, true),
        It::ForgetsLongReplies | It::SharesTurnWithPipeline => (Theme::LongCommands, true),
        It::TrustsGateways | It::TakesNewsOfOldInterest | It::WaitsForSilentNode => {
            (Theme::Gateways, true)
        }
    };
    plan.theme == theme && has_shape
}
