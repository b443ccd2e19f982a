//! The routes for users, groups, roles, identity providers and limits.

use super::{
    account::{
        DELETE_MY_TOKEN, END_MY_SESSION, REMOVE_MY_KEY, REMOVE_MY_PASSKEY, SIGN_OUT_EVERYWHERE,
    },
    entry::routes,
    route::Need,
};
use crate::{Group, Groups, Provider, Providers, Role, Roles, User, Users};

routes! {
    "users" {
        LIST_USERS = Get "/users" => Users { users: User } by ["name", "id"];
        CREATE_USER = Post "/users", action("create-user", "create user {user}");
        GET_USER = Get "/users/{user}";
        CHANGE_USER = Patch "/users/{user}", action("change-user", "change user {user}");
        LIST_USER_CREDENTIALS = Get "/users/{user}/credentials";
        END_USER_SESSION = Delete "/users/{user}/sessions/{id}",
            logged_as(END_MY_SESSION.route),
            describe(&[("id", "The session's id.")]);
        DELETE_USER_TOKEN = Delete "/users/{user}/tokens/{id}",
            logged_as(DELETE_MY_TOKEN.route),
            describe(&[("id", "The token's id.")]);
        REMOVE_USER_KEY = Delete "/users/{user}/keys/{fingerprint}", logged_as(REMOVE_MY_KEY.route);
        REMOVE_USER_PASSKEY = Delete "/users/{user}/passkeys/{id}",
            logged_as(REMOVE_MY_PASSKEY.route),
            describe(&[("id", "The passkey's id.")]);
        DELETE_USER = Delete "/users/{user}", action("delete-user", "delete user {user}");
        ERASE_USER = Post "/users/{user}/erase",
            action("erase-user", "erase user {user}"),
            describe(&[("user", "The name or id of the deleted user.")]);
        RESET_USER = Post "/users/{user}/reset",
            action("reset-user", "reset the credentials of user {user}");
        DISABLE_USER = Post "/users/{user}/disable",
            action("disable-user", "disable user {user}"),
            needs(Need::Removal);
        ENABLE_USER = Post "/users/{user}/enable", action("enable-user", "enable user {user}");
        SIGN_OUT_USER = Post "/users/{user}/sign-out",
            logged_as(SIGN_OUT_EVERYWHERE.route),
            needs(Need::Removal);
        UNDELETE_USER = Post "/users/{user}/undelete",
            action("undelete-user", "undelete user {user}"),
            describe(&[("user", "The name or id of the deleted user.")]);
    }

    "groups" {
        LIST_GROUPS = Get "/groups" => Groups { groups: Group } by ["name"];
        CREATE_GROUP = Post "/groups", action("create-group", "create group {group}");
        DELETE_GROUP = Delete "/groups/{group}", action("delete-group", "delete group {group}");
        ADD_MEMBER = Put "/groups/{group}/members/{user}",
            action("add-member", "add {user} to group {group}");
        REMOVE_MEMBER = Delete "/groups/{group}/members/{user}",
            action("remove-member", "remove {user} from group {group}");
        GIVE_ROLE = Put "/groups/{group}/roles/{role}",
            action("give-role", "give role {role} to group {group}");
        TAKE_ROLE = Delete "/groups/{group}/roles/{role}",
            action("take-role", "take role {role} from group {group}");
    }

    "roles" {
        LIST_ROLES = Get "/roles" => Roles { roles: Role } by ["name"];
        SET_ROLE = Put "/roles/{role}", action("set-role", "set role {role}");
        REQUIRE_SECOND_FACTOR = Put "/roles/{role}/second-factor",
            action("require-second-factor", "change whether role {role} requires a second factor");
        DELETE_ROLE = Delete "/roles/{role}", action("delete-role", "delete role {role}");
    }

    "providers" {
        LIST_PROVIDERS = Get "/providers" => Providers { providers: Provider } by ["name"];
        ADD_PROVIDER = Post "/providers",
            action("add-provider", "add identity provider {provider}");
        CHANGE_PROVIDER = Patch "/providers/{provider}",
            action("change-provider", "change identity provider {provider}");
        DELETE_PROVIDER = Delete "/providers/{provider}",
            action("delete-provider", "delete identity provider {provider}");
        CREATE_SCIM_TOKEN = Post "/providers/{provider}/tokens",
            action("create-scim-token", "create token {label} for identity provider {provider}");
        DELETE_SCIM_TOKEN = Delete "/providers/{provider}/tokens/{label}",
            action("delete-scim-token", "delete token {label} of identity provider {provider}"),
            describe(&[("label", "The token's label.")]);
        CREATE_PROVIDER_USER = Post "/providers/{provider}/users", logged_as(CREATE_USER.route);
        LINK_USER = Put "/providers/{provider}/users/{user}",
            action("link-user", "link user {user} to identity provider {provider}");
        UNLINK_USER = Delete "/providers/{provider}/users/{user}",
            action("unlink-user", "unlink user {user} from identity provider {provider}");
    }

    "limits" {
        GET_MY_LIMITS = Get "/me/limits";
        GET_USER_LIMITS = Get "/users/{user}/limits";
        SET_USER_LIMITS = Patch "/users/{user}/limits",
            action("set-user-limits", "set the limits of user {user}");
        GET_GROUP_LIMITS = Get "/groups/{group}/limits";
        SET_GROUP_LIMITS = Patch "/groups/{group}/limits",
            action("set-group-limits", "set the limits of group {group}");
        GET_DEFAULT_LIMITS = Get "/limits";
        SET_DEFAULT_LIMITS = Patch "/limits",
            action("set-default-limits", "set the default limits");
    }
}
