name: code-server
description: VS Code in the browser, with Node.js and Git
icon: code
platform: docker
image: node:24-bookworm
# Only knot reaches this address, and knot checks who may open the port.
command: sh -c 'exec ~/.editor/node_modules/.bin/code-server --auth none --bind-addr 127.0.0.1:8080 --disable-telemetry --disable-update-check --disable-getting-started-override "${KNOT_FOLDER:-$HOME/project}"'
environment:
  # Replaces the PATH of the image.
  PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/root/.editor/node_modules/.bin
ports:
  editor: 8080/http
  web: 3000/http
# The editor has a terminal, and no password.
private_ports: [editor]
# A stop keeps all files.
persist: all
volumes:
  # Files in volumes also outlive a new image.
  home: /root
memory: 4g
startup_script: |
  set -e
  version=4.139.1
  mkdir -p ~/project ~/.editor
  cd ~/.editor
  if [ ! -e "installed-$version" ]; then
    echo '{}' > package.json
    # Keeps the downloads out of the volume and its backups.
    export npm_config_cache=/tmp/npm
    # Without the scripts of its packages, npm compiles nothing.
    npm install --ignore-scripts --no-audit "code-server@$version"
    (cd node_modules/code-server && npm run --ignore-scripts postinstall)
    touch "installed-$version"
  fi
  # With `devcontainer: true`, a repository names extensions. They get two minutes, and never fail the start.
  set -f
  end=$(($(date +%s) + 120))
  for extension in $KNOT_EXTENSIONS; do
    grep -qsxF -e "$extension" extensions && continue
    left=$((end - $(date +%s)))
    if [ "$left" -gt 0 ] && timeout "$left" node_modules/.bin/code-server --install-extension="$extension"; then
      echo "$extension" >> extensions
    else
      echo "cannot install the extension $extension; the next start tries again"
    fi
  done
repositories: ["*"]
idle_timeout: 2h
start_on_connect: true
readme: |
  Open **editor** on the page of your space. The first start takes longer, because it installs
  [code-server](https://github.com/coder/code-server).

  If the page of your space has the button **Editor**, you do not need this template: that editor works with any other.

  - Keep your work in `/root/project`, or in the checkout of your repository. Everything outside `/root` and the checkout
    is reset by a new image.
  - Let your server listen on port 3000, then open **web**.
