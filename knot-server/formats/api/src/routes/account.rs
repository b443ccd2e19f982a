//! The routes for signing in, and for credentials and secrets.

use super::{entry::routes, route::Need};
use crate::{Secret, Secrets, SshKey, SshKeys};

routes! {
    "sessions" {
        SIGN_IN = Post "/sign-in", signs_in("sign-in", "sign in"), needs(Need::Session);
        SIGN_OUT = Post "/sign-out", action("sign-out", "sign out"), needs(Need::Session);
        GET_ACCOUNT = Get "/me", for_confined();
        CHANGE_ACCOUNT = Patch "/me", action("change-account", "change the account settings");
        SIGN_IN_WITH_CODE = Post "/sign-in/code", logged_as(SIGN_IN.route), needs(Need::Session);
        REDEEM_CODE = Post "/sign-in/command",
            reads("redeem-code", "redeem code"),
            needs(Need::Session);
        BEGIN_PASSKEY_SIGN_IN = Get "/sign-in/passkey/options";
        SIGN_IN_WITH_PASSKEY = Post "/sign-in/passkey",
            logged_as(SIGN_IN.route),
            needs(Need::Session);
        ACCEPT_INVITATION = Post "/invitations/accept",
            signs_in("choose-password", "choose a password");
    }

    "account" {
        LIST_MY_CREDENTIALS = Get "/me/credentials";
        END_MY_SESSION = Delete "/me/sessions/{id}",
            action("end-session", "end a sign-in session of {owner}"),
            describe(&[("id", "The session's id.")]);
        SIGN_OUT_EVERYWHERE = Post "/me/sign-out-everywhere",
            action("sign-out-everywhere", "end all sign-in sessions of {owner}"),
            needs(Need::Removal);
        CREATE_TOKEN = Post "/me/tokens", action("create-token", "create API token {token}");
        DELETE_MY_TOKEN = Delete "/me/tokens/{id}",
            action("delete-token", "delete API token {token} of {owner}"),
            describe(&[("id", "The token's id, or `current` for the token of this request.")]);
        GET_CONFINEMENT = Get "/me/confinement", for_confined();
        BEGIN_PASSKEY = Get "/me/passkeys/options";
        ADD_PASSKEY = Post "/me/passkeys", action("add-passkey", "add passkey {passkey}");
        REMOVE_MY_PASSKEY = Delete "/me/passkeys/{id}",
            action("remove-passkey", "remove passkey {passkey} of {owner}"),
            describe(&[("id", "The passkey's id.")]);
        CHANGE_PASSWORD = Post "/me/password", action("change-password", "change the password");
        SET_UP_SECOND_FACTOR = Put "/me/second-factor",
            action("set-up-second-factor", "set up a second factor");
        REMOVE_SECOND_FACTOR = Post "/me/second-factor/remove",
            action("remove-second-factor", "remove the second factor");
        RENEW_RECOVERY_CODES = Post "/me/second-factor/recovery-codes",
            action("renew-recovery-codes", "renew the recovery codes");
        APPROVE_COMMAND = Post "/me/command-codes", logged_as(CREATE_TOKEN.route);
    }

    "keys" {
        LIST_KEYS = Get "/me/keys" => SshKeys { keys: SshKey } by ["fingerprint"];
        ADD_KEY = Post "/me/keys", action("add-key", "add SSH key {keys}");
        REMOVE_MY_KEY = Delete "/me/keys/{key}",
            action("remove-key", "remove SSH key {key} of {owner}"),
            describe(&[("key", "The key's fingerprint, `SHA256:…`, or its label.")]);
        GET_GATEWAYS = Get "/ssh";
        LIST_AUTHORITIES = Get "/authorities" => SshKeys;
        ADD_AUTHORITY = Post "/authorities",
            action("add-authority", "add SSH certificate authority {keys}");
        REMOVE_AUTHORITY = Delete "/authorities/{fingerprint}",
            action("remove-authority", "remove SSH certificate authority {key}");
    }

    "secrets" {
        LIST_SECRETS = Get "/me/secrets" => Secrets { secrets: Secret } by ["name", "id"];
        ADD_SECRET = Post "/me/secrets", action("add-secret", "add secret {secret}");
        CHANGE_SECRET = Patch "/me/secrets/{secret}",
            action("change-secret", "change secret {secret}");
        DELETE_SECRET = Delete "/me/secrets/{secret}",
            action("delete-secret", "delete secret {secret}");
        LIST_DEPLOY_KEYS = Get "/templates/{template}/secrets" => Secrets;
        ADD_DEPLOY_KEY = Post "/templates/{template}/secrets",
            action("add-deploy-key", "add deploy key {secret} to template {template}");
        CHANGE_DEPLOY_KEY = Patch "/templates/{template}/secrets/{secret}",
            action("change-deploy-key", "change deploy key {secret} of template {template}");
        DELETE_DEPLOY_KEY = Delete "/templates/{template}/secrets/{secret}",
            action("delete-deploy-key", "delete deploy key {secret} of template {template}");
        GET_CONSENT = Get "/spaces/{space}/consent";
        GIVE_CONSENT = Put "/spaces/{space}/consent",
            action("give-consent", "allow space {space} to use secrets");
        WITHDRAW_CONSENT = Delete "/spaces/{space}/consent",
            action("withdraw-consent", "withdraw the consent to secrets from space {space} of {owner}");
    }
}
