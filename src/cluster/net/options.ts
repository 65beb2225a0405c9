/** The options of a process's internal port, on which it serves all other processes of the cluster. */
import type { OptionTable, OptionValues } from '#base/lib/options.ts'

/** The internal port that each role has by convention (docs/reference/ports.md). */
export const USUAL_PORTS = {
  master: 8641,
  replica: 8556,
  gateway: 8610,
  feed: 8650,
  control: 8670,
  dashboard: 8620,
} as const

const LISTEN_HELP =
  "Listen address for the cluster's other processes: HOST:PORT or unix:PATH. A non-loopback address requires a secret"

/** Returns the options of a role whose default address is computed. `defaultText` describes it in the help. */
export function listenOptions(defaultText: string) {
  return {
    listen: {
      flag: 'listen',
      type: 'text',
      value: 'address',
      group: 'Cluster',
      help: `${LISTEN_HELP} (default: ${defaultText})`,
    },
    advertise: {
      flag: 'advertise',
      type: 'text',
      value: 'host[:port]',
      group: 'Cluster',
      help: 'Address at which the other processes reach --listen, such as a mapped port (default: --listen, with an address of this machine in place of 0.0.0.0 or [::])',
    },
  } as const satisfies OptionTable
}

/** Returns the options of a role that listens on its usual port on 127.0.0.1 by default. */
export function listenOptionsOf(role: keyof typeof USUAL_PORTS) {
  const { listen, advertise } = listenOptions('')
  return {
    listen: { ...listen, help: LISTEN_HELP, default: `127.0.0.1:${USUAL_PORTS[role]}` },
    advertise,
  } as const satisfies OptionTable
}

export type ListenOptions = OptionValues<ReturnType<typeof listenOptions>>
