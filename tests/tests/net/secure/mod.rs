//! Tests for all secure transports. They are generic over [`Wire`](chitchat_tests::net::Wire), and
//! run for each implementation. They run in virtual time with the default failure detector, so a
//! timeout or a false positive is always a bug.

pub(crate) mod broadcasts;
pub(crate) mod harness;
pub(crate) mod lifecycle;
pub(crate) mod malicious;
pub(crate) mod rotation;
pub(crate) mod unauthenticated;

/// Defines one test per check for a transport.
#[macro_export]
macro_rules! secure_suite {
    (@long $wire:expr) => {
        $crate::secure_suite!(@tests $wire; rotation: certificates_and_then_the_ca_are_rotated_under_load);
        $crate::secure_suite!(@tests $wire; lifecycle: a_connection_ends_when_the_certificate_of_its_peer_expires);
    };
    (@unauthenticated $wire:expr) => {
        $crate::secure_suite!(@tests $wire; unauthenticated:
            a_stranger_without_a_certificate_is_rejected
            a_certificate_of_an_unknown_ca_is_rejected
            a_certificate_for_another_cluster_is_rejected
            a_certificate_without_a_node_name_is_rejected
            an_expired_certificate_is_rejected
            a_certificate_that_is_not_valid_yet_is_rejected
            a_request_in_the_name_of_another_changes_nothing
            a_listener_with_the_name_of_another_gets_no_message
            a_reply_in_the_name_of_another_changes_nothing
            garbage_on_the_port_does_nothing
            a_flood_from_one_member_delays_no_other
            an_endless_message_is_cut_off
            a_silent_peer_gets_no_digest_and_delays_nobody
        );
    };
    ($wire:expr) => {
        $crate::secure_suite!(@unauthenticated $wire);
        $crate::secure_suite!(@tests $wire; broadcasts: nothing_is_relayed_for_a_revoked_member);
        $crate::secure_suite!(@tests $wire; malicious:
            no_reader_sees_a_key_of_another_changed_hidden_ended_or_deleted
            nobody_can_claim_that_another_has_left_or_restarted
            invented_nodes_are_not_listed_and_keep_no_new_node_out
            a_revoked_liar_is_removed_with_its_keys_and_what_others_signed_stays
        );
        $crate::secure_suite!(@tests $wire; lifecycle:
            a_peer_that_restarts_on_its_port_is_reached_again
            a_listener_that_moves_is_reached_at_its_new_address
            simultaneous_open_loses_nothing
            the_dialler_learns_why_it_was_rejected
            a_revoked_member_is_cut_off_by_a_reload
            of_two_revocation_lists_the_newer_counts_in_any_order
            all_know_when_a_certificate_expires_and_which_cas_its_node_trusts
        );
    };
    (@tests $wire:expr; $module:ident: $($check:ident)+) => {
        $(
            #[test]
            fn $check() {
                let check = $crate::secure::$module::$check($wire);
                chitchat_test_support::clock::in_virtual_time(check);
            }
        )+
    };
}
