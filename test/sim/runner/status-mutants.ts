/** Bugs in the cluster's status, which the `status` scenario or a unit test must detect. */
import type { Mutant, TestedMutant } from './mutants.ts'

const VERDICT = 'src/dashboard/verdict.ts'
const GATEWAYS = 'src/dashboard/model/gateways.ts'

const BUGS = [
  [
    'a cluster without a head counts as new',
    'only-gateways-restart',
    VERDICT,
    'served === null && isNew',
    'served === null',
  ],
  [
    'a silent gateway counts as down',
    'slow-gateway-reports',
    'src/dashboard/model/members.ts',
    "unheard === 'silent'",
    'false',
  ],
  [
    'one lost gateway is an outage',
    'follower-killed',
    VERDICT,
    '(!gateways.some(({ isReady })',
    '(!gateways.every(({ isReady })',
  ],
  [
    'ready gateways never fail their callers',
    'kill-all-masters',
    GATEWAYS,
    '? failuresOf(status) :',
    '? [] :',
  ],
  [
    'warnings are left out',
    'kill-one-replicas',
    VERDICT,
    'if (found !== undefined)',
    "if (found !== undefined && levelOf(problem, facts) !== 'warning')",
  ],
  [
    'failures are remembered for ever',
    'kill-all-masters',
    'src/gateway/gateway.ts',
    'failures.recently()',
    'failures.total()',
  ],
] as const

export const statusMutants: readonly (Mutant | TestedMutant)[] = [
  ...BUGS.map(([name, fault, file, find, replace]) => ({
    name: `status: ${name}`,
    file,
    find,
    replace,
    caughtBy: ['status'],
    scenario: 'status',
    fault,
  })),
  {
    name: 'status: a rewound node is behind only while its master serves',
    file: 'src/master/session/health.ts',
    find: '= clientLag(session)',
    replace: "= session.phase === 'serving' ? clientLag(session) : 0",
    // The simulated rewind leaves the master in the phase `serving`.
    test: ['src/master/session/health.test.ts', 'a rewound node'],
  },
]
