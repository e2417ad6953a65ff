# Installs and starts Postgres and the S3 server for the shell scripts of compat/ and .ci/. Both listen on loopback, and keep their data
# in a temporary directory. Brokers find them through the variables that `start_servers` exports.
servers_data= postgres= minio=

# Sets postgres_programs. It takes a missing server from apt.
install_postgres() {
  local initdb
  compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || command -v initdb >/dev/null ||
    { apt-get update -qq && apt-get install -qq -o DPkg::Lock::Timeout=120 --no-install-recommends postgresql >/dev/null; } ||
    { echo "Postgres is missing, and apt-get cannot install it" >&2; return 1; }
  initdb=$(compgen -G '/usr/lib/postgresql/*/bin/initdb' | sort -V | tail -1)
  postgres_programs=$(dirname "$(realpath "${initdb:-$(command -v initdb)}")")
}

# Also sets OTTLA_MINIO. It installs a missing MinIO from conda-forge into CACHE.
install_servers() {
  install_postgres || return
  OTTLA_MINIO=${OTTLA_MINIO:-$(command -v minio || echo "$CACHE/minio/bin/minio")}
  if [ ! -x "$OTTLA_MINIO" ]; then
    command -v micromamba >/dev/null || { echo "MinIO is missing: set OTTLA_MINIO, or install micromamba" >&2; return 1; }
    micromamba create --quiet --yes --prefix "$CACHE/minio" --override-channels --channel conda-forge minio-server >&2 ||
      { echo "MinIO is missing, and micromamba cannot install it" >&2; return 1; }
    OTTLA_MINIO=$CACHE/minio/bin/minio
  fi
}

start_postgres() {  # DIRECTORY PORT PASSWORD OPTION…: its user is ottla. Leaves the process id in postgres, and does not wait.
  local account=()
  echo "$3" > "$1/password"
  if [ "$EUID" = 0 ]; then                                                  # Postgres refuses to run as root
    chown postgres "$1" "$1/password"; account=(setpriv --reuid postgres --regid postgres --clear-groups)
  fi
  (
    cd "$1" &&
      "${account[@]}" "$postgres_programs/initdb" -D postgres -U ottla -A scram-sha-256 --pwfile password -E UTF8 --no-locale --no-sync &&
      exec "${account[@]}" "$postgres_programs/postgres" -D postgres -h 127.0.0.1 -p "$2" -k '' -c fsync=off -c shared_buffers=16MB "${@:4}"
  ) &
  postgres=$!
}

start_servers() {  # SUITE: an empty database and an empty bucket
  local log=$logs/$1.servers database_port bucket_port password=$RANDOM$RANDOM$RANDOM$RANDOM
  read -r database_port bucket_port < <(free_ports 2)
  servers_data=$(mktemp -d); mkdir -p "$servers_data/s3/ottla"
  : >"$log"
  start_postgres "$servers_data" "$database_port" "$password" >>"$log" 2>&1
  env -i HOME="$servers_data" MINIO_ROOT_USER=compat MINIO_ROOT_PASSWORD="secret-$password" MINIO_UPDATE=off MINIO_BROWSER=off \
    MINIO_CALLHOME_ENABLE=off MINIO_CI_CD=on "$OTTLA_MINIO" server --quiet --address "127.0.0.1:$bucket_port" "$servers_data/s3" >>"$log" 2>&1 &
  minio=$!

  unset AWS_SESSION_TOKEN AWS_ENDPOINT_URL_S3                               # they would belong to another server
  export OTTLA_SET_CLUSTER_DATABASE=postgres://ottla:$password@127.0.0.1:$database_port/postgres OTTLA_SET_CLUSTER_BUCKET=s3://ottla/postgres
  export AWS_ENDPOINT_URL=http://127.0.0.1:$bucket_port AWS_ACCESS_KEY_ID=compat AWS_SECRET_ACCESS_KEY=secret-$password AWS_REGION=us-east-1
  for _ in $(seq 300); do
    "$postgres_programs/pg_isready" -q -h 127.0.0.1 -p "$database_port" -U ottla -d postgres && bucket_is_ready "$bucket_port" && return
    kill -0 "$postgres" 2>/dev/null && kill -0 "$minio" 2>/dev/null || break
    sleep 0.2
  done
  echo "FAIL 0 $1: Postgres or MinIO did not start: $(tail -3 "$log" | tr '\n' ' ')"
  return 1
}

bucket_is_ready() (  # PORT
  exec 2>/dev/null
  exec 4<>"/dev/tcp/127.0.0.1/$1" && printf 'GET /minio/health/cluster HTTP/1.0\r\n\r\n' >&4 && read -r -t 5 _ status _ <&4 && [ "$status" = 200 ]
)

check_records() {  # SUITE: checks each cluster that the suite has used. Each prefix in the bucket is named after its database.
  local start=$SECONDS clusters name out wrong=
  clusters=$(ls "$servers_data/s3/ottla")
  [ -n "$clusters" ] || return 0                                            # a suite that skips itself may have started no broker
  for name in $clusters; do
    out=$(OTTLA_SET_CLUSTER_DATABASE=${OTTLA_SET_CLUSTER_DATABASE%/*}/$name OTTLA_SET_CLUSTER_BUCKET=s3://ottla/$name \
      "$OTTLA" cluster check --records 2>&1) || wrong+=": $name: $(tail -3 <<< "$out" | tr '\n' ' ')"
  done
  if [ -z "$wrong" ]; then echo "PASS $((SECONDS - start)) $1: ottla cluster check finds no damage"
  else echo "FAIL $((SECONDS - start)) $1: ottla cluster check finds no damage$wrong"; fi
}

end_servers() {
  [ -n "$servers_data" ] || return 0
  { kill -QUIT "$postgres"; kill -KILL "$minio"; wait "$postgres" "$minio"; } 2>/dev/null
  rm -rf "$servers_data"; servers_data=
}
