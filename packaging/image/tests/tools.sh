# The servers that stand in for the other images of compose-cluster.yaml, and for ZooKeeper's.
source "$(dirname "${BASH_SOURCE[0]}")/../../engines/tools.sh"

install_test_servers() {
    need_debian postgresql default-jre-headless libzookeeper-java
    [[ -n ${OTTLA_MINIO-} ]] || need_conda minio minio-server
    export OTTLA_MINIO=${OTTLA_MINIO:-$cache/minio/bin/minio}
}
