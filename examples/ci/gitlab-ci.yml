# Copy this into .gitlab-ci.yml. It needs a runner whose Docker executor has `privileged = true`.
onethrone:
  image: debian:12
  timeout: 30 minutes
  variables:
    DEBIAN_FRONTEND: noninteractive
    # Onethrone is not on PyPI. Set this to the path of a checkout or a wheel.
    ONETHRONE_SOURCE: ./vendor/onethrone
  before_script:
    - apt-get update
    - apt-get install --yes --no-install-recommends ca-certificates git python3-venv
      openssh-server openssh-client nftables iproute2 etcd-server
    - python3 -m venv .venv
    - .venv/bin/pip install pytest "${ONETHRONE_SOURCE}[all]"
  script:
    - .venv/bin/onethrone run --system etcd --hosts lab:3 --time-limit 60 --junit results/junit.xml
    - .venv/bin/pytest tests --onethrone-results results --junitxml results/pytest.xml
  artifacts:
    when: always
    expire_in: 14 days
    paths: [results]
    reports:
      junit: [results/junit.xml, results/pytest.xml]
