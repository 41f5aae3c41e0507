# The manual as a site: `make docs`. hooks.py selects the pages, and takes the navigation from docs/index.md.
site_name: Coordinator
docs_dir: ../../docs
site_dir: ../../build/site
use_directory_urls: false
# The examples use the default port, 8000.
dev_addr: 127.0.0.1:8001
hooks: [hooks.py]
watch: [../../README.md, ../../CONTRIBUTING.md, ../../CHANGELOG.md]

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer, navigation.tabs, navigation.top, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
extra_css: [scripts/site/style.css]

plugins:
  - search: {pipeline: [stopWordFilter, trimmer]}

markdown_extensions:
  - pymdownx.highlight: {pygments_lang_class: true}
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
