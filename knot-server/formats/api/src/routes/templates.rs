//! The routes for templates, their variables and the host policy.

use super::{entry::routes, route::Need};
use crate::{Template, Templates, Variable, Variables};

routes! {
    "templates" {
        LIST_TEMPLATES = Get "/templates" => Templates { templates: Template } by ["name", "id"],
            for_confined();
        APPLY_TEMPLATE = Put "/templates", action("apply-template", "apply template {template}");
        GET_TEMPLATE_SCHEMA = Get "/templates/schema.json";
        GET_TEMPLATE = Get "/templates/{template}", for_confined();
        GET_TEMPLATE_FILE = Get "/templates/{template}/file";
        DELETE_TEMPLATE = Delete "/templates/{template}",
            action("delete-template", "delete template {template}");
        CHECK_TEMPLATE = Post "/template-checks",
            reads("check-template", "check template {template}"),
            needs(Need::Nothing);
        CREATE_TEMPLATE = Post "/templates",
            action("create-template", "create template {template}");
        CHANGE_TEMPLATE = Patch "/templates/{template}",
            action("change-template", "change template {template}");
        RESOLVE_TEMPLATE = Post "/templates/{template}/resolve",
            action("resolve-template", "resolve a conflict of template {template}");
        ALLOW_OUTGOING = Put "/templates/{template}/outgoing/{host}",
            action("allow-outgoing", "allow outgoing connections to {host} in template {template}"),
            describe(&[("host", "An entry such as `git.example:443`.")]);
        DENY_OUTGOING = Delete "/templates/{template}/outgoing/{host}",
            action("deny-outgoing", "deny outgoing connections to {host} in template {template}"),
            describe(&[("host", "The entry.")]);
        LIST_REVISIONS = Get "/templates/{template}/revisions";
        DIFF_TEMPLATE = Get "/templates/{template}/diff";
        REVERT_TEMPLATE = Post "/templates/{template}/revert",
            action("revert-template", "revert template {template}");
        RETIRE_TEMPLATE = Put "/templates/{template}/retired",
            action("retire-template", "change whether template {template} is retired");
        UNDELETE_TEMPLATE = Post "/templates/{template}/undelete",
            action("undelete-template", "undelete template {template}"),
            describe(&[("template", "The name or id of the deleted template.")]);
    }

    "variables" {
        LIST_VARIABLES = Get "/variables" => Variables { variables: Variable } by ["name", "id"];
        SET_VARIABLE = Put "/variables/{variable}",
            action("set-variable", "set variable {variable}");
        DELETE_VARIABLE = Delete "/variables/{variable}",
            action("delete-variable", "delete variable {variable}"),
            describe(&[("variable", "The variable's id, or its name if unique.")]);
    }

    "host-policy" {
        GET_HOST_POLICY = Get "/host-policy";
        ALLOW_HOST_ACCESS = Put "/host-policy/{access}",
            action("allow-host-access", "allow host access {access}"),
            describe(&[("access", "An element of the policy, such as `mount:/srv/data` or `device:/dev/kvm`.")]);
        DENY_HOST_ACCESS = Delete "/host-policy/{access}",
            action("deny-host-access", "deny host access {access}"),
            describe(&[("access", "An element of the policy.")]);
    }
}
