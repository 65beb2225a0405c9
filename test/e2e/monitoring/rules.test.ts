/**
 * Checks the Prometheus and Grafana files in deploy/ with promtool: that each condition fires its alert in time, which
 * alerts fire in each situation, and that none fires for a healthy cluster.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { sentence } from '#cluster/status/problems.ts'
import { type ConditionCode, CONDITIONS } from '#base/telemetry/condition-table.ts'
import { ALERT_NAMES, ALERTS } from '#tools/monitoring/alerts.ts'
import { causesOf, CONDITION_ALERTS } from '#tools/monitoring/causes.ts'
import { rolesWith } from '#tools/monitoring/metrics.ts'
import { expressionsOf, type Panel } from '#tools/monitoring/grafana.ts'

const deploy = join(import.meta.dirname, '..', '..', '..', 'deploy')

/**
 * The series of a healthy cluster, with values in promtool's expanding notation and one sample every 5 s. It
 * has one gateway, two masters, three replicas and 5 s blocks.
 */
const HEALTHY: Readonly<Record<string, string>> = {
  ...gauge('up{job="drover-gateway",instance="g"', '1'),
  ...gauge('drover_gateway_head_block{instance="g"', '1000+1x250'),
  ...gauge('drover_gateway_condition{code="gateway/head-behind",instance="g"', '0'),
  ...gauge('drover_gateway_condition{code="gateway/following-node",instance="g"', '0'),
  ...gauge('drover_gateway_head_mismatches_total{instance="g"', '0'),
  ...gauge('up{job="drover-feed-host",instance="f"', '1'),
  ...gauge('drover_datadir_damaged{instance="f"', '0'),
  ...gauge('drover_job_failing{task="scrub",instance="r1"', '0'),
  ...gauge('drover_master_maintenance_alarms_total{reason="too_few_clients",instance="m1"', '0'),
  ...gauge('drover_peers_unreachable{role="replica",instance="g"', '0'),
  ...gauge('drover_datadir_spare_bytes{instance="r1"', '1000'),
  ...gauge('drover_gateway_routable_replicas{instance="g"', '3'),
  ...gauge('drover_gateway_requests_total{outcome="unavailable",instance="g"', '0'),
  ...gauge('drover_gateway_calls_total{method="eth_call",source="replica",instance="g"', '0+1500x250'),
  ...each(['m1', 'm2'], (id) => ({
    ...gauge(`drover_master_calls_move_at_fork{instance="${id}"`, '0'),
    ...gauge(`drover_master_condition{code="fork/no-rules",instance="${id}"`, '0'),
    ...gauge(`up{job="drover-master",instance="${id}"`, '1'),
    ...gauge(`drover_master_client_head_block{instance="${id}"`, '1000+1x250'),
    ...gauge(`drover_master_head_block{instance="${id}"`, '1000+1x250'),
    ...gauge(`drover_master_frames_published_total{instance="${id}"`, id === 'm1' ? '0+1x250' : '0'),
    ...gauge(`drover_master_blocks_rejected_total{instance="${id}"`, '0'),
    ...gauge(`drover_master_condition{code="master/client-unreachable",instance="${id}"`, '0'),
    ...gauge(`drover_master_condition{code="feed/unreachable",instance="${id}"`, '0'),
  })),
  ...each(['r1', 'r2', 'r3'], (id) => ({
    ...gauge(`up{job="drover-replica",instance="${id}"`, '1'),
    ...each(['chain/stalled', 'head/stale'], (code) =>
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
  return { [`${series},cluster="c"}`]: values.includes('x') ? values : `${values}x250` }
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
    return { ...series, ...Object.fromEntries(found.map((name) => [name, `${values}x250`])) }
  }
}

type Change = ReturnType<typeof withValues>
const headStalled = withValues('drover_gateway_head_block', '1000')
const clientStalled = withValues('drover_master_client_head_block', '1000')
const mastersStalled = [withValues('drover_master_head_block', '1000'), withValues('frames_published', '5')]
const callsWillMove = withValues('calls_move_at_fork', '1')
const mastersSilent = withValues('drover_master_', '_')

/** Each situation, and the alerts that fire after twenty minutes, as `name code members`. */
const CASES: readonly (readonly [what: string, changes: readonly Change[], ...firing: string[]])[] = [
  ['the cluster is healthy', []],
  ['calls will move at a fork', [callsWillMove], 'CallsWillMove calls/unlisted-fork m1 m2'],
  ['calls would move at a fork, but there are none', [callsWillMove, withValues('gateway_calls_total', '7')]],
  [
    'the chain has no rules, and one master runs 0.4.0',
    [withValues('fork/no-rules', '1'), withValues('calls_move_at_fork{instance="m1"', '_')],
    'FollowingWithoutRules fork/no-rules m1 m2',
    'CallsWillMove calls/upgrade m1',
  ],
  ['the gateway is down', [withValues('job="drover-gateway"', '0')], 'ServiceDown gateway/down g'],
  [
    'the gateway has no head',
    [withValues('drover_gateway_head_block', '_')],
    'RedundancyLow gateway/no-head g',
  ],
  [
    'one replica is left',
    [withValues('job="drover-replica",instance="r2"', '0'), withValues('routable', '1')],
    'MemberDown replica/down r2',
    'RedundancyLow gateway/one-replica g',
  ],
  [
    'no replica is routable',
    [withValues('routable', '0'), headStalled],
    'NoRoutableReplicas gateway/no-replicas g',
    'HeadStalled gateway/head-behind g',
  ],
  [
    'the gateway cannot reach a replica',
    [withValues('peers_unreachable', '1')],
    'PeerUnreachable peer/unreachable g',
  ],
  ['one master is down', [withValues('job="drover-master",instance="m2"', '0')], 'MemberDown master/down m2'],
  [
    'all masters are down',
    [withValues('job="drover-master"', '0'), mastersSilent, headStalled],
    'ServiceDown master/down m1 m2',
  ],
  [
    'the node of all masters is down',
    [
      withValues('master/client-unreachable', '1'),
      withValues('chain/stalled', '1'),
      headStalled,
      clientStalled,
    ],
    'AllNodesDown master/client-unreachable m1 m2',
    'NodeUnhealthy master/client-unreachable m1 m2',
  ],
  [
    'the chain is stalled',
    [withValues('chain/stalled', '1'), withValues('head/stale', '1'), headStalled, clientStalled],
    'ChainStalled chain/stalled r1 r2 r3',
  ],
  ['the feed host is down', [withValues('job="drover-feed-host"', '0')], 'FeedStalled feed/host-down f'],
  [
    'no master reaches the feed',
    [withValues('feed/unreachable', '1'), ...mastersStalled],
    'FeedStalled feed/unreachable m1 m2',
    'FeedDegraded feed/unreachable m1 m2',
  ],
  [
    'the masters publish nothing',
    [...mastersStalled, headStalled],
    'HeadStalled master/stalled m1 m2',
    'HeadStalled gateway/head-behind g',
  ],
  [
    'the gateway of a fast chain is scraped earlier than the masters',
    [withValues('_head_block', '1030+33'), withValues('drover_gateway_head_block', '1000+33')],
  ],
  ['the head is old by the clock', [withValues('head/stale', '1')], 'HeadStalled head/stale r1 r2 r3'],
  ['the head of one replica is old', [withValues('head/stale",instance="r1"', '1')]],
  [
    'the head follows the node',
    [withValues('head/stale', '1'), withValues('following-node', '1')],
    'FeedDegraded gateway/following-node g',
  ],
  [
    'the masters catch up',
    [withValues('drover_master_head_block', '0+1')],
    'MemberBehind master/behind m1 m2',
  ],
  [
    'a replica has reported another head once',
    [withValues('head_mismatches', '0x150 1')],
    'ResultsDiffer gateway/head-mismatch g',
  ],
  [
    'a node has failed during maintenance',
    [withValues('too_few_clients', '0x10 1')],
    'RedundancyLow maintenance/too-few-nodes m1',
  ],
  ['a disk is below the floor', [withValues('drover_datadir_spare_bytes', '-1')], 'DiskLow datadir/low r1'],
  ['the feed has a damaged file', [withValues('datadir_damaged', '1')], 'FilesDamaged datadir/damaged f'],
  ['a job keeps failing', [withValues('job_failing', '1')], 'JobFailing job/failing r1'],
  ['a job succeeds when it is retried', [withValues('job_failing', '0x110 1')]],
  [
    'one machine is unaware of the recent snapshots',
    [withValues('timestamp_seconds{task="create",instance="create1"', '-200000')],
  ],
  [
    'retention keeps failing',
    [withValues('timestamp_seconds{task="retain"', '-200000')],
    'JobFailing job/overdue retain1',
  ],
  [
    'a snapshot job is down',
    [withValues('job="drover-snapshot",instance="create2"', '0')],
    'JobFailing job/down create2',
  ],
  [
    'the first request of an hour fails',
    [withValues('unavailable', '0x230 1')],
    'RequestsFailing gateway/requests-failing g',
  ],
]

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

/** Evaluates the rules at each `step`, and compares the outcome with promtool's expectations in `wanted`. */
function assertAlerts(series: Readonly<Record<string, string>>, wanted: object, step = '5s'): void {
  const rule_files = [join(deploy, 'prometheus', 'drover.rules.yml')]
  const input_series = Object.entries(series).map(([name, values]) => ({ series: name, values }))
  const tests = [{ interval: '5s', input_series, ...wanted }]
  promtool({ 'case.yml': { rule_files, evaluation_interval: step, tests } }, 'test', 'rules', 'case.yml')
}

/** Expects exactly these alerts to fire. */
function firingAt(
  seconds: number,
  alerts: readonly (readonly [name: string, code: string, member: string])[],
) {
  return {
    expr: 'count by (alertname, code, instance) (ALERTS{alertstate="firing"})',
    eval_time: `${seconds}s`,
    exp_samples: alerts.map(([name, code, member]) => ({
      labels: `{alertname="${name}",code="${code}",instance="${member}"}`,
      value: 1,
    })),
  }
}

const changed = (changes: readonly Change[]) => changes.reduce((all, change) => change(all), { ...HEALTHY })

for (const [what, changes, ...firing] of CASES)
  test(`when ${what}, these alerts fire: ${firing.join(', ') || 'none'}`, skip, () => {
    const alerts = firing.flatMap((line) => {
      const [name, code = '', ...members] = line.split(' ')
      return members.map((member) => [`Drover${name}`, code, member] as const)
    })
    assertAlerts(changed(changes), { promql_expr_test: [firingAt(1_200, alerts)] }, '1m')
  })

test('the alert before a fork says how many calls would move', skip, () => {
  const [cause = assert.fail()] = causesOf('DroverCallsWillMove')
  const exp_alerts = ['m1', 'm2'].map((instance) => ({
    exp_labels: { severity: 'warning', cluster: 'c', code: cause.code, instance },
    exp_annotations: {
      summary: `${instance}: ${cause.message}: 300 calls a second (${cause.code})`,
      description: sentence(cause.remedy),
      runbook: 'docs/reference/runbooks.md#drovercallswillmove',
    },
  }))
  const alert_rule_test = [{ alertname: cause.alert, eval_time: '15m', exp_alerts }]
  assertAlerts(changed([callsWillMove]), { alert_rule_test }, '1m')
})

test('every cause of an alert is a condition of that alert, or has a situation above', () => {
  const tested = new Set([
    ...CASES.flatMap(([, , ...firing]) => firing.map((line) => `Drover${line.split(' ', 2).join(' ')}`)),
    ...Object.entries(CONDITION_ALERTS).flatMap(([code, entry]) =>
      entry === 'none' ? [] : `${entry.alert} ${code}`,
    ),
  ])
  const causes = ALERT_NAMES.flatMap(causesOf).map(({ alert, code }) => `${alert} ${code}`)
  assert.deepEqual(
    causes.filter((cause) => !tested.has(cause)),
    [],
  )
})

/** Conditions whose alert reads another metric than the gauge of the conditions. */
const OTHER_METRICS: Partial<Record<ConditionCode, string>> = {
  'memory/low': 'drover_memory_pressure',
  'evm/sandboxed': 'drover_evm_sandboxed',
  'master/block-rejected': 'drover_master_blocks_rejected_total',
}

test(
  'each condition fires its alert for its member, in every role, once it has lasted long enough',
  skip,
  () => {
    const START_SECONDS = 60
    const series: Record<string, string> = {}
    const due: { readonly at: number; readonly alert: readonly [string, string, string] }[] = []
    for (const code of Object.keys(CONDITION_ALERTS) as ConditionCode[]) {
      const other = OTHER_METRICS[code]
      const selectors = other
        ? [`${other}{`]
        : rolesWith(code).map((role) => `drover_${role}_condition{code="${code}",`)
      assert.notDeepEqual(selectors, [], `no role reports ${code}`)
      for (const selector of selectors) {
        // Each member has a cluster of its own, and a healthy peer unless the alert needs all replicas.
        const member = `member${Object.keys(series).length}`
        series[`${selector}cluster="${member}",instance="${member}"}`] = `0x${START_SECONDS / 5 - 1} 1x100`
        if (code !== 'head/stale') series[`${selector}cluster="${member}",instance="peer"}`] = '0x120'
        const entry = CONDITION_ALERTS[code]
        if (entry !== 'none')
          due.push({ at: START_SECONDS + ALERTS[entry.alert].forSeconds, alert: [entry.alert, code, member] })
      }
    }
    const times = new Set(due.flatMap(({ at }) => [at - 5, at]))
    const promql_expr_test = [...times].map((now) =>
      firingAt(
        now,
        due.filter(({ at }) => at <= now).map(({ alert }) => alert),
      ),
    )
    assertAlerts(series, { promql_expr_test })
  },
)

test(
  'an alert has the message and the remedy of the cause that has fired, and names its runbook',
  skip,
  () => {
    const alert = {
      exp_labels: { severity: 'critical', cluster: 'c', code: 'gateway/no-lease', instance: 'g' },
      exp_annotations: {
        summary: `g: ${CONDITIONS['gateway/no-lease'].message} (gateway/no-lease)`,
        description: sentence(CONDITIONS['gateway/no-lease'].remedy),
        runbook: 'docs/reference/runbooks.md#drovergatewaygroupdown',
      },
    }
    assertAlerts(gauge('drover_gateway_condition{code="gateway/no-lease",instance="g"', '1'), {
      alert_rule_test: [{ alertname: 'DroverGatewayGroupDown', eval_time: '1m', exp_alerts: [alert] }],
    })
  },
)
