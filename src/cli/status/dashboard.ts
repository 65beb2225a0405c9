/** `drover dashboard`: serves the web dashboard of a cluster. */
import { defineCommand } from '#cli/command.ts'
import { httpLimits } from '#base/io/node/http/limits.ts'
import { dashboardLimits } from '#cluster/status/limits.ts'
import { gossipLimits } from '#cluster/gossip/limits.ts'
import { dashboardCommandOptions } from '#service/options/roles/dashboard.ts'
import { runDashboard } from '#service/dashboard/dashboard.ts'

export const dashboardCommand = defineCommand({
  name: 'dashboard',
  description:
    "Shows the cluster's health, load and resource use, and follows each block from the node to the gateways. Access from other machines requires TLS and a token.",
  examples: [
    'drover dashboard --gateway http://127.0.0.1:8545',
    'drover dashboard --host 0.0.0.0 --dashboard-token-file token \\\n    --https-cert cert.pem --https-key key.pem',
  ],
  featured: [
    'host',
    'port',
    'gateway',
    'join',
    'https-cert',
    'https-key',
    'dashboard-token-file',
    'secret-file',
  ],
  options: dashboardCommandOptions,
  limits: { ...httpLimits, ...dashboardLimits, ...gossipLimits },
  run: runDashboard,
})
