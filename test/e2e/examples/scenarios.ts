/** The order in which the documented examples run, and what each must print. */
import { withoutOneOption } from './documented.ts'
import { type Scenario, SOCKET, type Step } from './scenario.ts'

const ready = (port: number): string => `curl -fs http://127.0.0.1:${port}/ready`
const SERVES = `curl -s http://127.0.0.1:8545 -H content-type:application/json -d '{"jsonrpc":"2.0","id":1,"method":"eth_blockNumber"}' | grep '"result"'`
const NEWEST_SNAPSHOT = (options = ''): string => `$(drover snapshot list ${options} | sed -n '2s/ .*//p')`
const HAS_STATE = (options = ''): string =>
  `sleep 1; drover status --members ${options} >status; cat status; grep -q ^Healthy status && grep -q '^state sync from .*\\(r1\\|replica\\)' status`

const REQUESTS: Step = { prepare: `echo '{"method":"eth_chainId"}' >requests.jsonl` }

const BY_HAND: Scenario = {
  name: 'roles that are started one by one',
  steps: [
    { prepare: 'echo "a secret with which the feed is trimmed" >trim.secret' },
    {
      start: /^drover feed serve --datadir \S+$/,
      with: { serve: 'serve --trim-secret-file trim.secret' },
      keep: 'feed',
    },
    { start: /^drover master .*ipc:/, keep: 'master' },
    { start: /^drover replica --id r1 /, keep: 'replica', until: ready(8555) },
    {
      background:
        'drover control serve --control-id 1 --control-datadir c1 --control-initial-cluster 1=127.0.0.1:8670',
    },
    { start: /^drover gateway (?!.*--control)/, until: SERVES },
    { start: /^drover gateway .*--control/, keep: 'gateway', until: SERVES },
    { until: HAS_STATE('--join 127.0.0.1:8650') },

    { run: /^drover status (--gateway \S+:8545|--members --join)/, prints: /^Healthy/ },
    {
      run: /^drover switch .*--control/,
      with: { 'generation 2': 'generation 1' },
      prints: /the gateways serve/,
    },
    { start: /^drover dashboard --gateway/, until: 'curl -fs http://127.0.0.1:8700' },
    REQUESTS,
    { run: /^drover compare --client (ipc|http):/, prints: /^Passed/m },
    { start: /^drover feed inspect .*--follow/, prints: /heartbeat/ },
    { run: /^drover feed inspect .*--summary/, prints: /^newest +block/m },
    { run: /^drover feed (upgrade|verify) --/ },

    { start: /^drover snapshot create --datadir/, prints: /created and verified snapshot/ },
    { run: /^drover snapshot list --/, prints: /replicas and masters/ },
    { run: /^drover snapshot verify --/, with: { '3fa9c1': NEWEST_SNAPSHOT('--snapshots snapshots') } },
    { run: /^drover snapshot prune --snapshots/ },
    { run: /^drover snapshot restore --/, prints: /restored snapshot/ },
    { start: /^drover snapshot retain --/, prints: /restored and verified.*trimmed \d+ records/s },
    { run: /^drover plan --gateway/, prints: /--mttr .* measured\n--clusters .* measured/ },
    { prepare: 'mkdir -p dump' },
    {
      run: /^(sudo -u drover )?drover state import --datadir/,
      prints: /already has the full state|may now import/,
    },

    {
      background:
        'drover master --id m2 --client $SECOND_NODE --feed 127.0.0.1:8650 --datadir m2 --port 8642 --listen 127.0.0.1:8643',
    },
    { until: 'test $(drover maintain --status | grep -c " serving$") = 2' },
    { prepare: 'mkdir /mnt/backups /var/lib/geth/geth' },
    { run: /^drover maintain .*-- /, prints: /systemctl (re)?start geth/ },
    { run: /^drover maintain .*--status/, prints: /no node is under maintenance/ },
    { run: /^drover maintain --release findings/, prints: /findings ended/ },
    { prepare: `! drover maintain --wait 1m -- sh -c 'kill -KILL $PPID'` },
    {
      run: /^drover maintain --release LEASE/,
      with: { LEASE: `$(drover maintain --status | sed -n '2s/ .*//p')` },
    },

    { run: /^drover drain --/, prints: /replica stopped/ },
    { run: /^drover check --/, prints: /match the header's state root/ },
  ],
}

/** Gives the cluster file the names and the features that the pages assume. */
const EDITS = [
  's/^cluster:.*/cluster: prod\\nminFreeDisk: 0/',
  's/ h[0-9]\\b/ node2/',
  's/^feed:/&\\n  generation: 2/',
  's/^replica:/&\\n  rpcThreads: 1\\n  syncDutyCycle: 100\\n  drainDelay: 100ms/',
  's/^gateway:/&\\n  keys: control\\n  drainDelay: 100ms/',
  's|^# snapshots:.*|snapshots: { url: /mnt/snapshots }|',
]

const CLUSTER_FILE: Scenario = {
  name: 'a machine with a cluster file',
  steps: [
    { run: /^drover init --client \S+$/, prints: /^Wrote/ },
    { prepare: `sed -i '${EDITS.join('; ')}' /etc/drover/drover.yaml && cp -r /etc/drover/* .` },
    { run: /^drover run --dry-run$/ },
    { run: /^drover config show .*--config/, with: { node1: 'node2' }, prints: /--datadir/ },
    { start: /^drover run$/, keep: 'run', until: HAS_STATE() },
    { run: /^drover doctor$/ },
    {
      until: `sleep 1; drover status >status; cat status; grep -q '^Proving blocks on a local store' status`,
    },
    { run: /^drover status( --members| --watch)?$/, prints: /^Healthy/ },
    { run: /^drover status --json$/, prints: /"verdict"/ },

    {
      run: /^drover key add shop/,
      with: { "'debug_*,trace_*'": "'debug_*,trace_*' | tee key" },
      prints: /^\w{32,}$/m,
    },
    { prepare: 'drover key add simulator; drover key add NAME' },
    { run: /^drover key (add (?!shop)|set )/ },
    { run: /^drover key$/, prints: /^shop /m },
    { until: 'curl -s -o /dev/null -w %{http_code} http://127.0.0.1:8545/$(cat key) | grep -v 401' },
    { run: /^curl .*\/KEY /, with: { KEY: '$(cat key)' }, prints: /HTTP\/1.1 200.*"result"/s },
    { run: /^drover control get keys\// },
    { run: /^jq .* keys\.jsonl/, prints: /^revision \d+/ },
    { run: /^drover key remove/ },
    { run: /^curl .*X-Min-Block/, prints: /"result":"0x/ },
    { run: /^drover switch (?!.*--control)/, with: { west: 'prod' }, prints: /the gateways serve prod\/2/ },
    { run: /^drover compare --untrusted-rules$/, prints: /^Passed/m },

    { run: /^sudo -u drover drover snapshot create$/, prints: /created and verified snapshot/ },
    { run: /^drover snapshot prune --drop-generation/ },
    { prepare: 'mkdir -p dump' },
    { run: /^sudo -u drover drover state import \S+$/, prints: /already has the full state/ },

    { prepare: `echo ${NEWEST_SNAPSHOT()} >id` },
    { stop: 'run' },
    { run: /^rm -rf \/var\/lib\/drover\/replica$/ },
    { run: /^drover snapshot restore ID$/, with: { ID: '$(cat id)' }, prints: /restored snapshot/ },
    { start: /^drover ROLE /, with: { ROLE: 'dashboard', FILE: 'drover.yaml', NAME: 'node2' } },
    { start: /^drover run --config drover.yaml/, until: ready(8555) },
  ],
}

const member = (id: number, more: string): Step => ({
  background: `drover control serve --control-id ${id} --control-datadir c${id} ${more}`,
})
const MEMBERS = '1=127.0.0.1:8670,2=127.0.0.2:8670,3=127.0.0.3:8670'

const CONTROL_STORE: Scenario = {
  name: 'a control store of its own',
  steps: [
    { start: /^drover control serve /, with: { '1=a:8670,2=b:8670,3=c:8670': MEMBERS }, keep: 'member 1' },
    ...[2, 3].map((id) => member(id, `--control-initial-cluster ${MEMBERS}`)),
    member(4, '--listen 127.0.0.4:8670'),
    member(5, '--listen 127.0.0.5:8670'),
    { until: 'drover control set groups/main 1' },
    { run: /^drover control set /, prints: /^revision/ },
    { run: /^drover control get colour/, prints: /blue/ },
    { run: /^drover control delete /, prints: /^revision/ },
    { start: /^drover control watch /, prints: /groups\/main/ },
    { run: /^drover control members /, prints: /leader/ },
    { run: /^drover control move-leader /, prints: /is now the leader/ },
    { run: /^drover control add \S+$/, prints: /^4 .* voter/m },
    {
      run: /^drover control add .*10\.0.* --replace/,
      with: { '4=10.0.0.4': '5=10.0.0.5' },
      prints: /^5 .* voter/m,
    },
    {
      run: /^drover control add .*HOST.* --replace/,
      with: { 'HOST:PORT': '10.0.0.4:8670', 'replace 2': 'replace 5' },
    },
    { run: /^drover control remove /, with: { 2: '4' } },
  ],
}

const NO_CLUSTER: Scenario = {
  name: 'commands that need no cluster',
  steps: [
    { run: /^drover --version$/, prints: /^drover \d/ },
    { run: /^drover plan (?!--gateway)/, prints: /^2 \* +99\.9/m },
    { run: /^drover doctor --client (ipc|http):/, prints: /Drover works with this node|"findings"/ },
    { run: /^drover config show (?!.*--config)/, with: { COMMAND: 'replica' } },
    { run: /^drover init --dir /, with: { ' --dir': ` --client ${SOCKET} --dir` }, prints: /^Wrote/ },
    { run: /^drover init --client .*--kafka/, prints: /^Wrote/ },
    { run: /^eval .*completion bash/, prints: /^$/ },
    { run: /^source .*completion zsh/, shell: 'zsh', prints: /^$/ },
    { run: /^drover completion fish/, shell: 'fish', prints: /^$/ },
  ],
}

const FROM_GENESIS: Scenario = {
  name: 'a cluster from genesis, with a secret',
  env: { DROVER_SECRET_FILE: 'cluster.secret' },
  steps: [
    {
      prepare: `drover init --client ${SOCKET} --dir new
        cp new/secret cluster.secret; cp new/dashboard-token token; cp new/tls/* .`,
    },
    { start: /^drover feed serve .*--secret-file/, keep: 'feed' },
    { start: /^drover master .*--genesis/, keep: 'master' },
    { start: /^drover replica .*--genesis/, until: ready(8565), keep: 'replica' },
    {
      background:
        'drover control serve --control-id 1 --control-datadir c1 --control-initial-cluster 1=127.0.0.1:8670',
    },
    { background: 'drover gateway --join 127.0.0.1:8650' },
    { start: /^drover dashboard .*--https-cert/, until: 'curl -ks https://127.0.0.1:8700' },

    // No command may assume an option that is optional.
    REQUESTS,
    { prepare: 'ln -s r2 r1; drover snapshot create --datadir r1 --snapshots snapshots' },
    ...withoutOneOption(/^(?!(dev|init|run|master|replica|gateway|\w+ serve)$)/).map((survives) => ({
      survives,
    })),
  ],
}

const ON_DEMAND: Scenario = {
  name: 'a trial that gains an on-demand replica',
  steps: [
    { start: /^drover dev --client ipc:/, keep: 'dev', until: SERVES },
    {
      start: /^drover replica --join ADDRESS/,
      with: {
        ADDRESS:
          '$(drover config show --config cluster/drover.yaml --machine dev1 replica | sed -n "s/^  --feed  *\\([^ ]*\\).*/\\1/p")',
        FILE: 'cluster/secret',
      },
      until: ready(8565),
    },
  ],
}

const DEMO: Scenario = {
  name: 'the demo',
  steps: [{ start: /^drover dev( --replicas .*)?$/, until: SERVES }],
}

/** CI runs these. */
export const SCENARIOS: readonly Scenario[] = [CLUSTER_FILE, CONTROL_STORE, NO_CLUSTER]
/** Each of these starts a further cluster, so they are left to the nightly job. */
export const LONG_SCENARIOS: readonly Scenario[] = [BY_HAND, FROM_GENESIS, ON_DEMAND, DEMO]
