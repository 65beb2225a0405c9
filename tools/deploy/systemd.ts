/** A unit and an environment file for each role. */
import { CLUSTER, commandOf } from './command.ts'

type Values = Readonly<Record<string, string>>

interface Service {
  /** In the names of its unit, its settings and its folder. */
  readonly role: string
  readonly what: string
  readonly command: string
  readonly options: Values
  /** Its environment file. An empty value is optional. What may be secret is no option, because `ps` shows those. */
  readonly settings: Values
  readonly stop?: readonly string[]
  readonly memoryMax: string
}

const FEED = `kafka://kafka1:9092,kafka2:9092,kafka3:9092/${CLUSTER}`
const MASTERS = 'master1:8641,master2:8641'
const HTTP = { host: '${HTTP_HOST}', port: '${HTTP_PORT}' }
const ON_THE_FEED = { id: '%i', feed: '${FEED}', datadir: '${DATA}', ...HTTP, link: '${LINK}' }

const SERVICES: readonly Service[] = [
  {
    role: 'master',
    what: 'master %i beside its execution client',
    command: 'master',
    options: ON_THE_FEED,
    settings: {
      DROVER_CLIENT: 'ws://127.0.0.1:8546',
      DROVER_GENESIS: '',
      FEED,
      DATA: '/var/lib/drover-master/data',
      HTTP_HOST: '127.0.0.1',
      HTTP_PORT: '8640',
      LINK: '127.0.0.1:8641',
    },
    memoryMax: '1G',
  },
  {
    role: 'replica',
    what: 'replica %i',
    command: 'replica',
    options: ON_THE_FEED,
    settings: {
      DROVER_GENESIS: '',
      FEED,
      DROVER_CHAIN_ID: '1',
      DROVER_MASTERS: MASTERS,
      DATA: '/var/lib/drover-replica/data',
      HTTP_HOST: '127.0.0.1',
      HTTP_PORT: '8555',
      LINK: '127.0.0.1:8556',
    },
    stop: commandOf('drain', { datadir: '${DATA}' }),
    memoryMax: '2G',
  },
  {
    role: 'gateway',
    what: 'gateway',
    command: 'gateway',
    options: { ...HTTP, replicas: '${REPLICAS}', masters: '${MASTERS}' },
    settings: {
      HTTP_HOST: '0.0.0.0',
      HTTP_PORT: '8545',
      REPLICAS: 'replica1:8556,replica2:8556',
      MASTERS,
      DROVER_CONTROL: '',
      DROVER_GROUP_LISTEN: '',
    },
    memoryMax: '512M',
  },
  {
    role: 'feed',
    what: 'host of the embedded feed',
    command: 'feed serve',
    options: { datadir: '${DATA}', listen: '${LISTEN}' },
    settings: { DATA: '/var/lib/drover-feed/data', LISTEN: '127.0.0.1:8650' },
    memoryMax: '512M',
  },
  {
    role: 'control',
    what: 'member %i of the control store',
    command: 'control serve',
    options: { 'control-id': '%i', 'control-datadir': '${DATA}', 'control-initial-cluster': '${FOUNDERS}' },
    settings: {
      DATA: '/var/lib/drover-control/data',
      FOUNDERS: '1=control1:8670,2=control2:8670,3=control3:8670',
      DROVER_CONTROL_LISTEN: '',
    },
    memoryMax: '256M',
  },
  {
    role: 'dashboard',
    what: 'dashboard',
    command: 'dashboard',
    options: { gateway: '${GATEWAY}' },
    settings: { GATEWAY: 'http://127.0.0.1:8545', DROVER_FEED: '', DROVER_CHAIN_ID: '', DROVER_CLIENT: '' },
    memoryMax: '256M',
  },
]

export const systemdFiles: Record<string, string> = Object.fromEntries(
  SERVICES.flatMap((service) => [
    [`systemd/drover-${service.role}${isTemplate(service) ? '@' : ''}.service`, unit(service)],
    [`systemd/${service.role}.env`, environment({ ...service.settings, DROVER_SECRET: '' })],
  ]),
)

/** Several instances of a template can run on one machine. */
function isTemplate({ options }: Service): boolean {
  return Object.values(options).includes('%i')
}

function unit(service: Service): string {
  const { role, stop } = service
  const drover = '/usr/bin/env drover'
  const given = Object.fromEntries(Object.entries(service.settings).filter(([, value]) => value !== ''))
  const command = commandOf(service.command, { ...service.options, 'log-format': 'json' }, given)
  const files = [`/etc/drover/${role}.env`, ...(isTemplate(service) ? [`-/etc/drover/${role}-%i.env`] : [])]
  return `# Written by tools/deploy.ts. Settings: ${files[0]}${isTemplate(service) ? `, and for a single instance /etc/drover/${role}-ID.env` : ''}
[Unit]
Description=Drover ${service.what}
After=network-online.target
Wants=network-online.target
# Restart without limit: the cause of a failure may be fixed on another machine.
StartLimitIntervalSec=0

[Service]
Type=exec
User=drover
${files.map((file) => `EnvironmentFile=${file}`).join('\n')}
ExecStart=${drover} ${command.join(' ')}
${stop === undefined ? '' : `# Notifies gateways and load balancers before the stop. Fails harmlessly if the process has already ended.\nExecStop=-${drover} ${stop.join(' ')}\n`}Restart=always
RestartSec=1
TimeoutStopSec=30
LimitNOFILE=65536
MemoryMax=${service.memoryMax}
# systemd gives this folder to User= at each start. All others are read-only, unless ReadWritePaths= names them.
StateDirectory=drover-${role}
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=${'DROVER_CLIENT' in service.settings ? 'read-only' : 'yes'}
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
