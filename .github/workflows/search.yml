# Looks for new faults, and tests the checker and the older releases. It blocks no release, so it has a workflow of its own.
name: Search

on:
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    uses: ./.github/workflows/long.yml
    with:
      groups: '["exploring", "mutants", "history"]'
