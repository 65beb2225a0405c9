/**
 * The alerts of a cluster. Each trouble that the dashboard can name (dashboard/troubles.ts) and each condition of a member
 * (telemetry/condition-table.ts) has one, in the same words. A few more watch what neither of them shows.
 */
import { CONDITIONS, type ConditionCode } from '#telemetry/condition-table.ts'
import { REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import {
  fadingState,
  type Figures,
  refusedWithoutClient,
  sentence,
  type Trouble,
  TROUBLES,
  type Words,
} from '#dashboard/troubles.ts'
import { GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { MASTER_CONDITIONS } from '#master/metrics.ts'

/** Names of the scrape jobs (deploy/prometheus/prometheus.yml). */
export const JOBS = {
  gateway: 'drover-gateway',
  master: 'drover-master',
  replica: 'drover-replica',
  feedHost: 'drover-feed-host',
} as const

export const SEVERITIES = { bad: 'critical', watch: 'warning', good: 'info' } as const

export interface Alert {
  readonly name: string
  readonly expression: string
  /** How long the expression must hold before the alert fires. */
  readonly for: string
  readonly level: Words['level']
  readonly title: string
  readonly text: string
}

interface When {
  readonly expression: string
  readonly for: string
}

const up = (job: keyof typeof JOBS): string => `up{job="${JOBS[job]}"}`
const byCluster = (what: string, metric: string): string => `${what} by (cluster) (${metric})`
const clientHead = byCluster('max', 'drover_master_client_head_block')
const mastersHead = byCluster('max', 'drover_master_head_block')
const published = byCluster('sum', 'increase(drover_master_published_frames_total[1m])')
const noClient = `${byCluster('min', 'drover_master_condition{code="master/client-away"}')} == 1`

const WHEN = {
  gatewayGone: { expression: `${up('gateway')} == 0`, for: '30s' },
  noBlockYet: {
    expression: `${up('gateway')} == 1 unless on (instance) drover_gateway_head_block`,
    for: '1m',
  },
  noReplica: { expression: 'drover_gateway_routable_replicas == 0', for: '15s' },
  mastersDiffer: {
    expression: `${byCluster('max', 'drover_replica_condition{code="feed/disputed"}')} == 1`,
    for: '0s',
  },
  clientGone: { expression: noClient, for: '30s' },
  chainStill: {
    expression: `${byCluster('max', 'drover_replica_condition{code="chain/stalled"}')} == 1 unless on (cluster) ${noClient}`,
    for: '15s',
  },
  feedStill: {
    expression: `${up('feedHost')} == 0 or ${byCluster('min', 'drover_master_condition{code="feed/away"}')} == 1`,
    for: '30s',
  },
  noMaster: { expression: `${byCluster('max', up('master'))} == 0`, for: '30s' },
  mastersRefuse: {
    expression: `${clientHead} > ${mastersHead} and on (cluster) ${published} == 0 and on (cluster) ${byCluster('max', 'drover_master_condition{code="feed/away"}')} == 0`,
    for: '1m',
  },
  mastersCatchUp: {
    expression: `${clientHead} - ${mastersHead} > 3 and on (cluster) ${published} > 0`,
    for: '1m',
  },
  replicaGone: { expression: `${up('replica')} == 0`, for: '30s' },
  replicaCatchesUp: {
    expression:
      'max by (cluster, instance) (drover_replica_condition{code=~"replica/catching-up|replica/behind"}) == 1',
    for: '2m',
  },
  oneMasterGone: {
    expression: `${up('master')} == 0 and on (cluster) ${byCluster('max', up('master'))} == 1`,
    for: '30s',
  },
} as const satisfies Readonly<Record<Exclude<Trouble, 'impaired' | 'allImpaired'>, When>>

/** Other alerts already cover these conditions. */
const TOLD: readonly ConditionCode[] = [
  'replica/catching-up',
  'replica/behind',
  'chain/stalled',
  'master/block-refused',
  'feed/disputed',
]
const CONDITION_FOR = { error: '15s', warn: '5m', info: '15m' } as const

const NUMBER = '{{ . | first | value | printf "%.0f" }}'

/** In an alert, figures are templates that Prometheus fills in. */
const TEMPLATES: Figures = {
  ...{ who: '{{ $labels.instance }}', isOne: true, isDev: false, left: null, unharmed: '' },
  // Prometheus does not know whether the cluster is one beside a running node.
  refused: `${refusedWithoutClient(false)} Beside a running node: ${refusedWithoutClient(true)}`,
  fading: `Beside a running node: ${fadingState(true, 0)}`,
  condition: { says: '', more: '', remedy: '' },
  head: `{{ with ${queryOf('max(drover_gateway_head_block{cluster=%q})')} }}block ${NUMBER}{{ else }}the newest block that replicas have{{ end }}`,
  ahead: '{{ $value }} blocks',
  answering: `Replicas that answer: {{ with ${queryOf('max(drover_gateway_routable_replicas{cluster=%q})')} }}${NUMBER}{{ else }}none{{ end }}.`,
}

function queryOf(expression: string): string {
  return `printf ${JSON.stringify(expression)} $labels.cluster | query`
}

/** @param figures those of an example, for a page that is read by people */
export function alerts(figures: Partial<Figures> = {}): readonly Alert[] {
  const all = { ...TEMPLATES, ...figures }
  const troubles = Object.entries(WHEN).map(([trouble, when]): Alert => {
    const isOne = trouble !== 'noMaster' && trouble !== 'mastersRefuse'
    const { level, title, effect, advice } = TROUBLES[trouble as Trouble]({ ...all, isOne })
    return { name: nameOf(trouble), ...when, level, title, text: [effect, advice ?? ''].join(' ').trim() }
  })
  return [...troubles, ...conditions(all.who), ...others(all)]
}

function conditions(who: string): readonly Alert[] {
  const codes = (Object.keys(CONDITIONS) as ConditionCode[]).filter((code) => !TOLD.includes(code))
  return codes.map((code) => {
    const { says, remedy, level } = CONDITIONS[code]
    const metrics = [
      ...((REPLICA_CONDITIONS as readonly string[]).includes(code) ? ['drover_replica_condition'] : []),
      ...((MASTER_CONDITIONS as readonly string[]).includes(code) ? ['drover_master_condition'] : []),
      ...((GATEWAY_CONDITIONS as readonly string[]).includes(code) ? ['drover_gateway_condition'] : []),
    ]
    const expressions = metrics.map((metric) => `${metric}{code="${code}"} == 1`)
    return {
      name: nameOf(code),
      // Every process reports memory shortage in a separate gauge, not in its role's condition gauge.
      expression: code === 'memory/short' ? 'drover_memory_short == 1' : expressions.join(' or '),
      for: CONDITION_FOR[level],
      level: level === 'error' ? 'bad' : 'watch',
      title: `${who}: ${says}`,
      text: sentence(remedy),
    }
  })
}

function others({ who, ahead }: Figures): readonly Alert[] {
  return [
    {
      name: 'DroverUsersBehind',
      expression: `${clientHead} - on (cluster) ${byCluster('max', 'drover_gateway_head_block')} > 10`,
      ...{ for: '2m', level: 'bad', title: `Users are ${ahead} behind the execution client` },
      text: 'Another alert may say why. Else look at the logs of the gateway and of the replicas.',
    },
    {
      name: 'DroverLastReplica',
      expression: `drover_gateway_routable_replicas == 1 and on (cluster) ${byCluster('count', up('replica'))} > 1`,
      ...{ for: '1m', level: 'watch', title: 'One replica is left' },
      text: 'If it fails, users get no answer. drover status shows the others.',
    },
    {
      name: 'DroverRequestsFail',
      expression: `${byCluster('sum', 'increase(drover_gateway_requests_total{outcome!="answered"}[5m])')} > 0`,
      ...{ for: '0s', level: 'watch', title: 'Requests fail' },
      text: 'Users got an error in place of an answer. Add replicas, or see which other alert is on.',
    },
    {
      name: 'DroverWrongHead',
      expression: 'increase(drover_gateway_distrusts_total[10m]) > 0',
      ...{ for: '0s', level: 'watch', title: 'A replica or master names a wrong head' },
      text: 'The gateway does not ask it. Its name stands in the gateway’s log (gateway/wrong-replica).',
    },
    {
      name: 'DroverBlockRefused',
      expression: 'increase(drover_master_refused_blocks_total[10m]) > 0',
      ...{ for: '0s', level: 'bad', title: `${who} refuses a block` },
      text: 'The block does not equal its header. The master’s log names the block and the field.',
    },
    {
      name: 'DroverMaintenanceAlone',
      expression: 'increase(drover_master_maintenance_alarms_total{reason="alone"}[1h]) > 0',
      ...{
        for: '0s',
        level: 'watch',
        title: 'Too few execution clients serve while one is under maintenance',
      },
      text: 'Start the others, or end the maintenance. drover maintain --status shows whose it is.',
    },
  ]
}

/** `store/disk-low` and `gatewayGone` in the style of Prometheus. */
function nameOf(words: string): string {
  return `Drover${words.replaceAll(/(?:^|[/-])([a-z])/g, (_, letter: string) => letter.toUpperCase())}`
}
