# Stops a server and removes its directory when standard input closes, which
# happens however the parent process exits.
#
# Usage: watchdog DATA_DIR POSTGRES_PATH INITDB_PATH
#
# Processes are matched by executable and working directory, which also finds
# orphans and a running initdb.
data=$1
folder=${data%/*}

# signal signals all of the server's processes, and fails if there are none.
signal() {
  found=1
  for process in /proc/[0-9]*; do
    if [ "$process/cwd" -ef "$data" ] && { [ "$process/exe" -ef "$2" ] || [ "$process/exe" -ef "$3" ]; }; then
      kill -s "$1" "${process#/proc/}" && found=0
    fi
  done
  return $found
}

# Block until standard input closes.
read -r _

# QUIT lets the server release its shared memory, which KILL leaves behind.
# Paused processes need CONT to handle the signal.
for how in QUIT KILL; do
  signal "$how" "$2" "$3"
  polls=200
  while [ "$polls" -gt 0 ] && signal CONT "$2" "$3"; do
    polls=$((polls - 1))
    sleep 0.05
  done
done
rm -rf "$folder"
