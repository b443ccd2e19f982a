# Alert rules for Prometheus. `knot-server doctor` says what to do about most of them.
groups:
  - name: knot
    rules:
      - alert: KnotNoServerReady
        expr: '(sum(knot_ready) or vector(0)) == 0'
        for: 1m
        labels: {severity: page}
        annotations: {summary: 'No knot server is ready.'}
      - alert: KnotCommitsFail
        expr: 'knot_check_ok{check="store"} == 0 or rate(knot_store_commits_total{result="failed"}[1m]) > 0'
        for: 1m
        labels: {severity: page}
        annotations: {summary: '{{ $labels.instance }} cannot write to its database.'}
      - alert: KnotRebuilt
        expr: 'increase(knot_store_rebuilds_total[1h]) > 0'
        for: 0m
        labels: {severity: page}
        annotations: {summary: '{{ $labels.instance }} had to rebuild its database. Check its disk.'}
      - alert: KnotDiskNearlyFull
        expr: 'knot_disk_free_bytes / knot_disk_size_bytes < 0.05'
        for: 1m
        labels: {severity: page}
        annotations: {summary: '{{ $labels.instance }} has less than 5% of its disk left.'}
      - alert: KnotInodesRunOut
        expr: 'knot_disk_inodes{kind="free"} / ignoring(kind) knot_disk_inodes{kind="total"} < 0.05'
        for: 1m
        labels: {severity: page}
        annotations: {summary: '{{ $labels.instance }} has less than 5% of its inodes left. See df -i.'}
      - alert: KnotCertificateExpires
        expr: 'knot_certificate_left_seconds{until="alarm"} < 0'
        for: 5m
        labels: {severity: page}
        annotations: {summary: '{{ $labels.setting }} of {{ $labels.instance }} expires soon, or has expired.'}
      - alert: KnotRequestsFail
        expr: 'sum(rate(knot_http_requests_total{code=~"5.."}[5m])) / sum(rate(knot_http_requests_total[5m])) > 0.01'
        for: 5m
        labels: {severity: page}
        annotations: {summary: 'More than 1% of the requests fail.'}
      - alert: KnotPeerUnlinked
        expr: 'knot_peer_linked == 0'
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: '{{ $labels.instance }} has no link to {{ $labels.peer }}.'}
      - alert: KnotPeerLags
        expr: 'knot_peer_lag_seconds > 30 and knot_peer_linked == 1'
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: 'Edits of {{ $labels.instance }} do not reach {{ $labels.peer }}.'}
      - alert: KnotDamagedRows
        expr: 'increase(knot_store_damaged_rows_total[1h]) > 0'
        for: 0m
        labels: {severity: ticket}
        annotations: {summary: '{{ $labels.instance }} has found damaged rows. Check its disk.'}
      - alert: KnotReplicasKeepDiffering
        expr: 'rate(knot_sync_differences_total[2m]) > 0 and changes(knot_peer_linked[15m]) == 0'
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: '{{ $labels.instance }} keeps finding differences to {{ $labels.peer }}.'}
      - alert: KnotClocksDiffer
        expr: 'abs(knot_peer_clock_difference_seconds) > 60'
        for: 2m
        labels: {severity: ticket}
        annotations: {summary: 'The clocks of {{ $labels.instance }} and {{ $labels.peer }} differ.'}
      - alert: KnotEngineDown
        expr: 'knot_engine_up == 0'
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: 'The {{ $labels.platform }} engine of {{ $labels.instance }} does not respond.'}
      - alert: KnotStartsFail
        expr: 'sum(rate(knot_space_starts_total{result="failed"}[15m])) / sum(rate(knot_space_starts_total[15m])) > 0.1'
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: 'More than 10% of the starts of spaces fail.'}
      - alert: KnotNoSpareMemory
        expr: 'min(knot_spare_memory_bytes) < 0'
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: 'If a server or zone fails, the others have no room for its spaces.'}
      - alert: KnotUnappliedChanges
        expr: 'knot_unapplied_documents > 0'
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: '{{ $labels.instance }} cannot apply some changes. Upgrade it.'}
      - alert: KnotBackupLags
        expr: 'min(knot_backup_age_seconds{kind="log"}) > max(knot_backup_goal_seconds{figure="rpo"})'
        for: 1m
        labels: {severity: page}
        annotations: {summary: 'The last backup is older than the RPO goal. Run knot-server doctor.'}
      - alert: KnotBackupUntested
        expr: 'max(knot_drill_ok) == 0 or min(knot_backup_overdue_spaces) > 0'
        for: 2h
        labels: {severity: ticket}
        annotations: {summary: 'A drill or a backup of a space has failed, or is overdue.'}
      - alert: KnotSpacesWithOneCopy
        expr: 'knot_spaces_with_one_copy{kind="problem"} > 0'
        for: 15m
        labels: {severity: page}
        annotations: {summary: 'Only {{ $labels.instance }} has the files of some spaces. Run knot-server doctor.'}
      - alert: KnotKeptCopiesUnusable
        expr: 'knot_keeper_drill_ok == 0 or knot_spaces_with_flawed_copy > 0'
        for: 30m
        labels: {severity: ticket}
        annotations: {summary: 'Copies of spaces on {{ $labels.instance }} are late or incomplete, or have failed a drill.'}
