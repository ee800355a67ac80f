# Looks for new faults. It has a workflow of its own, because a failure here says nothing about the last change.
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
      groups: '["search"]'
