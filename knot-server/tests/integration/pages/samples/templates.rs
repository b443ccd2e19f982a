//! Sample data for the pages of templates.

use knot_api::{Observed, Starter};
use knot_server_pages::{
    Allowed, FieldRow, HistoryPage, Invalid, ListedConflict, Markdown, RevisionRow, SavedTemplate,
    StartersPage, TemplateFilePage, TemplatePage, TemplateRow, TemplateSpace, TemplateSpacesPage,
    TemplatesPage,
};

use super::{ALL_ALLOWED, HOSTILE, chrome, chrome_for, conflict, parameter, rendered};

fn text() -> String {
    HOSTILE.to_owned()
}

pub(crate) fn template_page(saved: Option<SavedTemplate>, edit_templates: bool) -> String {
    let source = format!("name: rust-dev\ndescription: {HOSTILE}</textarea>\n");
    let chrome = chrome_for(Allowed { edit_templates, ..ALL_ALLOWED });
    rendered(&TemplateFilePage { chrome, saved, source })
}

pub(crate) fn saved(running: usize) -> SavedTemplate {
    SavedTemplate {
        id: text(),
        name: text(),
        description: text(),
        icon: if running == 0 { text() } else { "rust".to_owned() },
        heads: vec![text()],
        spaces: running,
        running,
        outdated: running,
        retired: true,
        invalid: Some(Invalid { problems: vec![text()], used: "0123".to_owned() }),
        conflicts: vec![conflict()],
    }
}

pub(crate) fn listed_conflict() -> ListedConflict {
    ListedConflict { name: text(), path: text(), may_resolve: true, conflict: conflict() }
}

fn revision() -> RevisionRow {
    let lines = vec![format!("-{HOSTILE}"), format!("+{HOSTILE}")];
    RevisionRow {
        id: text(),
        parents: vec![text()],
        author: text(),
        time: text(),
        fields: vec![FieldRow { field: text(), lines }],
        used: true,
        spaces: 1,
    }
}

fn spaces() -> Vec<TemplateSpace> {
    let ([id, name, owner, home], observed) = ([HOSTILE; 4].map(str::to_owned), Observed::Running);
    vec![TemplateSpace { id, name, owner, home, observed, update_available: true, in_use: true }]
}

pub(crate) fn every_page() -> Vec<String> {
    let row = TemplateRow {
        saved: saved(0),
        image: text(),
        groups: vec![text()],
        ready_in: Some(text()),
        last_change: Some((text(), text())),
    };
    let readme = format!(
        "{HOSTILE}\n\n<script>x</script>\n\n[a](javascript:x) ![b](javascript:x)\n\n\
         ```{HOSTILE}\n```\n\n| c |\n|--:|\n| d |"
    );
    let about = TemplatePage {
        chrome: chrome(),
        saved: saved(3),
        readme: Markdown(readme),
        facts: vec![("Image", text())],
        parameters: vec![parameter("text", Some(HOSTILE), false)],
        to_update: spaces(),
        revisions: vec![revision()],
    };
    let history = HistoryPage {
        chrome: chrome(),
        saved: saved(0),
        revisions: vec![revision()],
        selected: revision(),
        after: text(),
        next: text(),
    };
    vec![
        rendered(&TemplatesPage { chrome: chrome(), templates: vec![row] }),
        rendered(&StartersPage { chrome: chrome(), starters: Starter::ALL }),
        rendered(&about),
        rendered(&history),
        rendered(&TemplateSpacesPage { chrome: chrome(), saved: saved(3), spaces: spaces() }),
        template_page(Some(saved(3)), true),
        template_page(None, true),
    ]
}
