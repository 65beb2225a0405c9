/** A unit and an environment file for each role. */
import { CLUSTER, commandOf } from './command.ts'

type Role = 'master' | 'replica' | 'gateway'

export const systemdFiles: Record<string, string> = {
  'systemd/drover-master@.service': unit({
    what: 'Drover master %i beside its execution client',
    role: 'master',
    command: commandOf('master', {
      id: '%i',
      client: '${CLIENT}',
      feed: '${FEED}',
      data: '${DATA}',
      host: '${HTTP_HOST}',
      port: '${HTTP_PORT}',
      link: '${LINK}',
      'log-format': 'json',
    }),
    memoryMax: '1G',
  }),
  'systemd/drover-replica@.service': unit({
    what: 'Drover replica %i',
    role: 'replica',
    command: commandOf('replica', {
      id: '%i',
      feed: '${FEED}',
      data: '${DATA}',
      host: '${HTTP_HOST}',
      port: '${HTTP_PORT}',
      link: '${LINK}',
      'log-format': 'json',
    }),
    stop: commandOf('drain', { data: '${DATA}' }),
    memoryMax: '2G',
  }),
  'systemd/drover-gateway.service': unit({
    what: 'Drover gateway',
    role: 'gateway',
    command: commandOf('gateway', {
      host: '${HTTP_HOST}',
      port: '${HTTP_PORT}',
      replicas: '${REPLICAS}',
      masters: '${MASTERS}',
      'log-format': 'json',
    }),
    memoryMax: '512M',
  }),
  'systemd/master.env': environment({
    CLIENT: 'ws://127.0.0.1:8546',
    DROVER_GENESIS: '',
    FEED: `kafka://kafka1:9092,kafka2:9092,kafka3:9092/${CLUSTER}`,
    DATA: '/var/lib/drover/master',
    HTTP_HOST: '127.0.0.1',
    HTTP_PORT: '8640',
    LINK: '127.0.0.1:8641',
    DROVER_SECRET: '',
  }),
  'systemd/replica.env': environment({
    DROVER_GENESIS: '',
    FEED: `kafka://kafka1:9092,kafka2:9092,kafka3:9092/${CLUSTER}`,
    DROVER_CHAIN_ID: '1',
    DROVER_MASTERS: 'master1:8641,master2:8641',
    DATA: '/var/lib/drover/replica',
    HTTP_HOST: '127.0.0.1',
    HTTP_PORT: '8555',
    LINK: '127.0.0.1:8556',
    DROVER_SECRET: '',
  }),
  'systemd/gateway.env': environment({
    HTTP_HOST: '0.0.0.0',
    HTTP_PORT: '8545',
    REPLICAS: 'replica1:8556,replica2:8556',
    MASTERS: 'master1:8641,master2:8641',
    DROVER_SECRET: '',
  }),
}

function unit(about: {
  readonly what: string
  readonly role: Role
  readonly command: readonly string[]
  readonly stop?: readonly string[]
  readonly memoryMax: string
}): string {
  const drover = '/usr/bin/env drover'
  const settings = [`/etc/drover/${about.role}.env`]
  const isTemplate = about.command.includes('%i')
  // A template unit also reads a file for each instance, because several can run on one machine.
  if (isTemplate) settings.push(`-/etc/drover/${about.role}-%i.env`)
  return `# Written by tools/deploy.ts. Settings: ${settings[0]}${isTemplate ? `, and for a single instance /etc/drover/${about.role}-ID.env` : ''}
[Unit]
Description=${about.what}
After=network-online.target
Wants=network-online.target
# Restart without limit: the cause of a failure may be fixed on another machine.
StartLimitIntervalSec=0

[Service]
Type=exec
User=drover
${settings.map((file) => `EnvironmentFile=${file}`).join('\n')}
ExecStart=${drover} ${about.command.join(' ')}
${about.stop === undefined ? '' : `# Notifies gateways and load balancers before the stop. Fails harmlessly if the process has already ended.\nExecStop=-${drover} ${about.stop.join(' ')}\n`}Restart=always
RestartSec=1
TimeoutStopSec=30
LimitNOFILE=65536
MemoryMax=${about.memoryMax}
StateDirectory=drover
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes

[Install]
WantedBy=multi-user.target
`
}

function environment(values: Readonly<Record<string, string>>): string {
  const lines = Object.entries(values).map(([name, value]) =>
    value === '' ? `#${name}=` : `${name}=${value}`,
  )
  return `# Written by tools/deploy.ts: copy to /etc/drover/ and adapt the values.\n${lines.join('\n')}\n`
}
