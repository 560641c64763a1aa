blank_issues_enabled: true
contact_links:
  - name: The manual
    url: https://github.com/rebasejobs/rebase/blob/main/docs/README.md
    about: PgBouncer, connections, keys, priorities, jobs that do not run
