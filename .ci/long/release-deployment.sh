# The release checks of what is shipped beside the binary: the manual, the packages and the files in deploy/.
# shellcheck shell=bash

lint_workflow() {
  export PATH=$PATH:$TOOLS/actionlint/bin
  command -v actionlint > /dev/null || micromamba create -q -y -p "$TOOLS/actionlint" -c conda-forge actionlint shellcheck || return 1
  actionlint .github/workflows/*.yml
}

part_workflow() {
  if command -v actionlint micromamba > /dev/null; then
    step "actionlint, on the workflows for GitHub Actions" lint_workflow
  else
    skip "the workflows for GitHub Actions" "neither actionlint nor micromamba is installed"
  fi
}

# The README's commands build the last commit in a clone. Cargo cannot tell that clone from this checkout, so the other
# parts reuse that build, unless the checkout has uncommitted changes.
part_readme() {
  CARGO_TARGET_DIR=$README_TARGET step "the README's commands, with their release build" readme
  step "packages of that build" tests/package.py --binary "$TIDELOG"
  count_checks
  git diff --quiet HEAD || rm -rf "$README_TARGET"/release/build/tidelog*/*/fingerprint
  RELEASE_BUILD=${RELEASE_BUILD:+outdated}
}

runbooks() {
  system_packages e2fsprogs kcat nftables && tests/runbooks/run --binary "$TIDELOG"
}

part_runbooks() {
  if has_namespaces && [ -c /dev/loop-control ]; then
    release_build
    step "the commands of each runbook, after its fault" runbooks
  else
    skip "the commands of each runbook" "this machine cannot create network namespaces, or has no loop devices"
  fi
}

alert_tests() {
  install_promtool && promtool test rules deploy/prometheus/alerts_test.yml
}

part_alerts() {
  step "the tests of the alert rules" alert_tests
}

# helm_tests MODULE...: uses Debian's Python, which has Debian's PyYAML.
helm_tests() {
  export PATH=$PATH:$TOOLS/helm/bin
  command -v helm > /dev/null || micromamba create -q -y -p "$TOOLS/helm" -c conda-forge kubernetes-helm=4 || return 1
  system_packages curl kcat openssl python3-yaml &&
    cd tests/helm && TIDELOG_BIN=$TIDELOG /usr/bin/python3 -B -m unittest -v "$@"
}

# Puts its own kubectl first on the path, because kubectl must match the version of the API server.
control_plane_tests() {
  export PATH=$TOOLS/kubernetes/bin:$PATH
  [ -x "$TOOLS/kubernetes/bin/kube-apiserver" ] ||
    micromamba create -q -y -p "$TOOLS/kubernetes" -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34 etcd || return 1
  system_packages python3-confluent-kafka && helm_tests test_scheduling test_control_plane
}

part_helm() {
  if ! command -v helm micromamba > /dev/null; then
    skip "the Helm chart" "neither helm nor micromamba is installed"
    return
  fi
  step "the rendered Helm chart" helm_tests test_rendering
  if has_namespaces; then
    release_build
    step "brokers started from the Helm chart" helm_tests test_brokers
    if command -v micromamba > /dev/null; then
      step "the Helm chart on a Kubernetes control plane" control_plane_tests
    else
      skip "the Helm chart on a Kubernetes control plane" "micromamba is not installed"
    fi
  else
    skip "brokers started from the Helm chart" "this machine cannot create network namespaces"
  fi
}

# deployment_tests MODULE [WRAPPER...]
deployment_tests() {
  TIDELOG_BIN=$TIDELOG "${@:2}" python3 -B -m unittest discover -v -s tests/deployment -p "$1.py"
}

# podman_tests MODULE [WRAPPER...]
podman_tests() {
  system_packages podman runc netavark aardvark-dns iptables busybox ca-certificates curl kcat socat &&
    deployment_tests "$1" tests/deployment/with-podman "${@:2}"
}

image_tests() {
  export PATH=$TOOLS/compose/bin:$PATH
  [ -x "$TOOLS/compose/bin/docker-compose" ] || micromamba create -q -y -p "$TOOLS/compose" -c conda-forge docker-compose=5 || return 1
  install_seaweedfs && podman_tests test_image tests/with-s3
}

install_testcontainers() {
  local source=tests/deployment/testcontainers built=$TOOLS/testcontainers
  mkdir -p "$built" &&
    mvn -q -B -f $source dependency:build-classpath -Dmdep.outputFile="$TOOLS/testcontainers.classpath" &&
    go build -C $source/go -buildvcs=false -o "$built/go" &&
    python3 -m venv "$built/venv" &&
    "$built/venv/bin/pip" install -q --disable-pip-version-check -r $source/python/requirements.txt &&
    cp $source/js/* "$built/" &&
    (cd "$built" && npm ci --no-audit --no-fund --ignore-scripts)
}

dev_image_tests() {
  install_testcontainers && podman_tests test_dev_image
}

part_images() {
  if has_namespaces && command -v micromamba > /dev/null; then
    release_build
    step "the image, alone and with Compose" image_tests
    step "the development image, with Testcontainers" dev_image_tests
  else
    skip "the images" "this machine cannot create network namespaces, or micromamba is not installed"
  fi
}

systemd_tests() {
  system_packages btrfs-progs debootstrap e2fsprogs qemu-system-x86 && deployment_tests test_systemd
}

part_systemd() {
  if has_namespaces && [ "$(uname -m)" = x86_64 ]; then
    release_build
    step "the Debian package under systemd, in a virtual machine" systemd_tests
  else
    skip "the Debian package under systemd" "this machine cannot create namespaces, or is not x86-64"
  fi
}

part_packages() {
  step "the compiler's tools for profile-guided optimization" rustup component add llvm-tools
  step "packages of a static binary" tests/package.py
  count_checks
  step "the client in an application, from a git URL and from its package" tests/client-package/run
}
