/**
 * Checks the Prometheus and Grafana files in deploy/ with promtool: which alerts fire in each situation, and
 * that none fires for a healthy cluster.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { PROBLEMS } from '#dashboard/problems.ts'
import { expressionsOf, type Panel } from '#tools/monitoring/grafana.ts'

const deploy = join(import.meta.dirname, '..', '..', '..', 'deploy')

/**
 * The series of a healthy cluster, with values in promtool's expanding notation and one sample every 5 s. It
 * has one gateway, two masters, three replicas and 5 s blocks.
 */
const HEALTHY: Readonly<Record<string, string>> = {
  ...gauge('up{job="drover-gateway",instance="g"', '1'),
  ...gauge('drover_gateway_head_block{instance="g"', '1000+1x200'),
  ...gauge('drover_gateway_condition{code="gateway/head-behind",instance="g"', '0'),
  ...gauge('drover_peers_unreachable{role="replica",instance="g"', '0'),
  ...gauge('drover_datadir_spare_bytes{instance="r1"', '1000'),
  ...gauge('drover_gateway_routable_replicas{instance="g"', '3'),
  ...gauge('drover_gateway_requests_total{outcome="unavailable",instance="g"', '0'),
  ...each(['m1', 'm2'], (id) => ({
    ...gauge(`up{job="drover-master",instance="${id}"`, '1'),
    ...gauge(`drover_master_client_head_block{instance="${id}"`, '1000+1x200'),
    ...gauge(`drover_master_head_block{instance="${id}"`, '1000+1x200'),
    ...gauge(`drover_master_frames_published_total{instance="${id}"`, id === 'm1' ? '0+1x200' : '0'),
    ...gauge(`drover_master_blocks_rejected_total{instance="${id}"`, '0'),
    ...gauge(`drover_master_condition{code="master/client-unreachable",instance="${id}"`, '0'),
    ...gauge(`drover_master_condition{code="feed/unreachable",instance="${id}"`, '0'),
  })),
  ...each(['r1', 'r2', 'r3'], (id) => ({
    ...gauge(`up{job="drover-replica",instance="${id}"`, '1'),
    ...each(['chain/stalled', 'head/stale', 'replica/behind', 'store/disk-low', 'feed/disputed'], (code) =>
      gauge(`drover_replica_condition{code="${code}",instance="${id}"`, '0'),
    ),
  })),
  ...each(['create1', 'create2', 'retain1'], (id) => {
    const labels = `{task="${id.slice(0, -1)}",instance="${id}"`
    return {
      ...gauge(`up{job="drover-snapshot",instance="${id}"`, '1'),
      ...gauge(`drover_snapshot_task_interval_seconds${labels}`, '21600'),
      ...gauge(`drover_snapshot_task_last_success_timestamp_seconds${labels}`, '-30000'),
    }
  }),
}

function gauge(series: string, values: string): Record<string, string> {
  return { [`${series},cluster="c"}`]: values.includes('x') ? values : `${values}x200` }
}

function each(ids: readonly string[], of: (id: string) => Record<string, string>): Record<string, string> {
  return Object.assign({}, ...ids.map(of)) as Record<string, string>
}

/** Returns a change that replaces the values of every series whose name contains `part`. */
function withValues(
  part: string,
  values: string,
): (series: Record<string, string>) => Record<string, string> {
  return (series) => {
    const found = Object.keys(series).filter((name) => name.includes(part))
    assert.ok(found.length > 0, `no series has ${part}`)
    return { ...series, ...Object.fromEntries(found.map((name) => [name, `${values}x200`])) }
  }
}

type Change = ReturnType<typeof withValues>
const headStalled = withValues('drover_gateway_head_block', '1000')
const clientStalled = withValues('drover_master_client_head_block', '1000')
const mastersSilent = withValues('drover_master_', '_')

/** Each situation, and the alerts that fire after ten minutes. */
const CASES: readonly (readonly [what: string, changes: readonly Change[], firing: string])[] = [
  ['the cluster is healthy', [], ''],
  ['the gateway is down', [withValues('job="drover-gateway"', '0')], 'GatewayDown'],
  ['a replica is down', [withValues('job="drover-replica",instance="r2"', '0')], 'ReplicaDown'],
  [
    'one replica is left',
    [withValues('job="drover-replica",instance="r2"', '0'), withValues('routable', '1')],
    'SingleReplicaLeft ReplicaDown',
  ],
  [
    'no replica is routable',
    [withValues('routable', '0'), headStalled],
    'NoRoutableReplicas ServedHeadBehind',
  ],
  ['the gateway cannot reach a replica', [withValues('peers_unreachable', '1')], 'PeerUnreachable'],
  ['one master is down', [withValues('job="drover-master",instance="m2"', '0')], 'MasterDown'],
  [
    'all masters are down',
    [withValues('job="drover-master"', '0'), mastersSilent, headStalled],
    'AllMastersDown',
  ],
  [
    'the node of all masters is down',
    [
      withValues('master/client-unreachable', '1'),
      withValues('chain/stalled', '1'),
      headStalled,
      clientStalled,
    ],
    'ClientDown MasterClientUnreachable',
  ],
  ['the chain is stalled', [withValues('chain/stalled', '1'), headStalled, clientStalled], 'ChainStalled'],
  [
    'the masters reject a block',
    [withValues('drover_master_head_block', '1000'), withValues('frames_published', '5'), headStalled],
    'MastersStalled ServedHeadBehind',
  ],
  [
    'the gateway of a fast chain is scraped earlier than the masters',
    [withValues('_head_block', '1030+33'), withValues('drover_gateway_head_block', '1000+33')],
    '',
  ],
  ['the gateway reports a lag', [withValues('gateway/head-behind', '1')], 'ServedHeadBehind'],
  ['the head is old by the clock', [withValues('head/stale', '1')], 'ServedHeadOld'],
  ['the masters catch up', [withValues('drover_master_head_block', '0+1')], 'MastersBehind'],
  ['a replica catches up', [withValues('replica/behind",instance="r1"', '1')], 'ReplicaBehind'],
  ['two masters differ', [withValues('feed/disputed', '1')], 'MastersDisagree'],
  ['a disk is below the floor', [withValues('drover_datadir_spare_bytes', '-1')], 'DiskLow'],
  ['a disk is full', [withValues('store/disk-low",instance="r1"', '1')], 'StoreDiskLow'],
  [
    'one machine is unaware of the recent snapshots',
    [withValues('timestamp_seconds{task="create",instance="create1"', '-200000')],
    '',
  ],
  [
    'retention keeps failing',
    [withValues('timestamp_seconds{task="retain"', '-200000')],
    'SnapshotJobOverdue',
  ],
  [
    'a snapshot job is down',
    [withValues('job="drover-snapshot",instance="create2"', '0')],
    'SnapshotJobDown',
  ],
  ['the first request of an hour fails', [withValues('unavailable', '0x110 1')], 'RequestsFailing'],
]

/** `drover_gateway_…` is at block 1000. */
const CHAIN_STALLED = PROBLEMS.chainStalled({
  who: '',
  isOne: true,
  head: 'block 1000',
  ahead: '',
  left: null,
  failures: '',
  rejected: '',
  condition: { message: '', detail: '', remedy: '' },
  serving: '',
  isDev: false,
})

function promtool(files: Readonly<Record<string, unknown>>, ...args: readonly string[]): string {
  const dir = mkdtempSync(join(tmpdir(), 'drover-promtool-'))
  try {
    for (const [name, value] of Object.entries(files)) writeFileSync(join(dir, name), JSON.stringify(value))
    const { status, stdout, stderr } = spawnSync('promtool', args, { cwd: dir, encoding: 'utf8' })
    assert.equal(status, 0, `${stdout}\n${stderr}`)
    return stdout
  } finally {
    rmSync(dir, { recursive: true })
  }
}

const skip = needs('prometheus')

test(
  'promtool accepts the rules, the scrape configuration and every expression of the Grafana dashboard',
  skip,
  () => {
    promtool({}, 'check', 'config', join(deploy, 'prometheus', 'prometheus.yml'))
    const { panels } = JSON.parse(readFileSync(join(deploy, 'grafana', 'drover.json'), 'utf8')) as {
      readonly panels: readonly Panel[]
    }
    const rules = expressionsOf(panels).map((expr, i) => ({
      record: `panel:${i}`,
      expr: expr.replaceAll('$__rate_interval', '1m'),
    }))
    assert.ok(rules.length > 90)
    promtool({ 'panels.yml': { groups: [{ name: 'panels', rules }] } }, 'check', 'rules', 'panels.yml')
  },
)

const changed = (changes: readonly Change[]): readonly object[] =>
  Object.entries(changes.reduce((all, change) => change(all), { ...HEALTHY })).map(([series, values]) => ({
    series,
    values,
  }))

/** Evaluates the rules over ten minutes of a cluster's series. */
function assertAlerts(changes: readonly Change[], wanted: object): void {
  const rule_files = [join(deploy, 'prometheus', 'drover.rules.yml')]
  const tests = [{ interval: '5s', input_series: changed(changes), ...wanted }]
  promtool({ 'case.yml': { rule_files, evaluation_interval: '5s', tests } }, 'test', 'rules', 'case.yml')
}

for (const [what, changes, firing] of CASES)
  test(`when ${what}, these alerts fire: ${firing || 'none'}`, skip, () => {
    const names = firing.split(' ').filter((name) => name !== '')
    const exp_samples = names.map((name) => ({ labels: `{alertname="Drover${name}"}`, value: 1 }))
    const expr = 'count by (alertname) (ALERTS{alertstate="firing"}) > bool 0'
    assertAlerts(changes, { promql_expr_test: [{ expr, eval_time: '10m', exp_samples }] })
  })

test('an alert has the same text as the verdict on the dashboard', skip, () => {
  const { title, effect, advice } = CHAIN_STALLED
  const alert = {
    exp_labels: { severity: 'critical', cluster: 'c' },
    exp_annotations: {
      summary: title,
      description: `${effect} ${advice}`,
      runbook: 'docs/operations/runbooks.md#droverchainstalled',
    },
  }
  const wanted = { alertname: 'DroverChainStalled', eval_time: '10m', exp_alerts: [alert] }
  assertAlerts([withValues('chain/stalled', '1'), headStalled, clientStalled], { alert_rule_test: [wanted] })
})
