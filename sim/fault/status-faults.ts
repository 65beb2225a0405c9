/** The faults of the `status` scenario: those of `hosts`, the loss of one or all processes of each role, and more. */
import { all, HOST_FAULTS, kill, one, pause, type Stage } from './host-faults.ts'

/** Injects a fault, and returns the function that heals it. The members in `slow` send no report in time. */
type Inject = (stage: Stage & { readonly slow: Set<string> }) => () => void

const ROLES = ['gateways', 'replicas', 'masters', 'clients', 'feed'] as const
const REWOUND_BLOCKS = 6

export const STATUS_FAULTS: Readonly<Record<string, Inject>> = {
  ...Object.fromEntries(
    Object.entries(HOST_FAULTS).map(([name, { inject }]) => [name, (stage: Stage) => inject(stage).heal]),
  ),
  ...Object.fromEntries(
    ROLES.flatMap((role) =>
      [kill, pause].flatMap((lose) =>
        [one, all].map((choose) => [
          `${lose.name}-${choose.name}-${role}`,
          (stage: Stage) => lose(choose(stage, role)),
        ]),
      ),
    ),
  ),
  'rewind-one-client': ({ cluster, random }) => random.pick(cluster.clients).client.rewind(REWOUND_BLOCKS),
  'rewind-all-clients'({ cluster }) {
    const heals = cluster.clients.map(({ client }) => client.rewind(REWOUND_BLOCKS))
    return () => heals.forEach((heal) => heal())
  },
  'only-gateways-restart'(stage) {
    const heal = kill([...all(stage, 'replicas'), ...all(stage, 'masters')])
    for (const gateway of all(stage, 'gateways')) gateway.killAndRestart('loses power')
    return heal
  },
  'slow-gateway-reports'({ cluster, slow }) {
    for (const { name } of cluster.gateways) slow.add(name)
    return () => slow.clear()
  },
  'observer-from-gateways': ({ network }) =>
    network.impair({
      matches: ({ from, to }) => from === 'observer' && to.startsWith('gateway'),
      loss: 1,
    }),
}
