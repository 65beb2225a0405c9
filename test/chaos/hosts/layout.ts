/** The two clusters of the `hosts` scenario: which process runs on which host, and at which ports it listens. */
import type { Stack } from '#test/chaos/chaos.ts'
import { CLIENT_WS_PORT } from './chain.ts'
import { SERVICE_PORTS } from './services.ts'

/** The roles as `drover status` names them: `feed` is also a broker, `control` a member of etcd, and `client` is geth. */
export type Role = 'gateway' | 'replica' | 'master' | 'feed' | 'control' | 'client'

export interface Layout {
  readonly stack: Stack
  readonly hosts: Readonly<Record<string, { readonly zone: string; readonly roles: readonly Role[] }>>
  readonly ports: Readonly<Record<Role, readonly number[]>>
}

/** The host whose master reaches its geth over TCP. The other one uses the IPC socket. */
export const WEB_SOCKET_HOST = 'h2'
const PORTS = { gateway: [8610], replica: [8556], master: [8641], client: [CLIENT_WS_PORT] }
const SERVING = ['gateway', 'replica', 'control'] as const

export const LAYOUTS: Record<Stack, Layout> = {
  kafka: {
    stack: 'kafka',
    hosts: {
      h1: { zone: 'a', roles: [...SERVING, 'feed', 'master', 'client'] },
      h2: { zone: 'b', roles: [...SERVING, 'feed', 'master', 'client'] },
      h3: { zone: 'c', roles: [...SERVING, 'feed'] },
    },
    ports: {
      ...PORTS,
      feed: [SERVICE_PORTS.kafka, SERVICE_PORTS.kafkaController],
      control: [SERVICE_PORTS.etcd, SERVICE_PORTS.etcdPeer],
    },
  },
  'built-in': {
    stack: 'built-in',
    hosts: {
      h1: { zone: 'a', roles: SERVING },
      h2: { zone: 'b', roles: [...SERVING, 'master', 'client'] },
      h3: { zone: 'c', roles: SERVING },
      h4: { zone: 'a', roles: ['feed', 'master', 'client'] },
    },
    ports: { ...PORTS, feed: [8650], control: PORTS.gateway },
  },
}

export function hostsWith({ hosts }: Layout, role: Role): string[] {
  return Object.keys(hosts).filter((name) => hosts[name]?.roles.includes(role))
}
