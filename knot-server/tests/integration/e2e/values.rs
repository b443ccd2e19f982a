//! Values of parameters in the scripts, command and health check of a real space.

use knot_test_support::{dev::DevCluster, wait::eventually};

const TEMPLATE: &str = r#"
name: values
platform: local
parameters:
  pw: {type: secret}
startup_script: |
  printf '%s\n' ${{ .param.pw | quote }} > ~/script
command: sh -c 'printf "%s\n" ${{ .param.pw }} > ~/command'
health:
  check: exec:test -s ~/command && printf '%s\n' "${{ .param.pw }}" > ~/check
  interval: 1s
  failures: 100
"#;

#[test]
fn a_secret_arrives_unchanged_and_is_not_shown() {
    const VALUE: &str = "pa$$w0rd`echo RAN`";
    let cluster = DevCluster::start(2);
    cluster.apply(1, TEMPLATE);
    let parameter = format!("pw={VALUE}");
    let create =
        ["space", "create", "dev", "--template", "values", "--start", "--param", &parameter];
    cluster.json(1, &create);
    eventually("the check to write its file", || {
        let read = ["space", "exec", "dev", "--", "sh", "-c", "cd && cat script command check"];
        let output = cluster.client(2).args(read).output().unwrap();
        (output.stdout == format!("{VALUE}\n").repeat(3).as_bytes()).then_some(())
    });
    for shown in [&["space", "show", "dev", "--json"][..], &["space", "logs", "dev", "--provision"]]
    {
        assert!(!cluster.knot(2, shown).contains("w0rd"), "{shown:?}");
    }
}
