/** The registry of commands, in the order of the help. A command's code is loaded only when it is needed. */
import type { Registry } from './command.ts'

export const registry: Registry = [
  {
    name: 'dev',
    summary: 'Run a local cluster with a dashboard',
    load: async () => (await import('./dev/dev.ts')).devCommand,
  },
  {
    name: 'doctor',
    summary: 'Check a cluster file and this machine, or a node',
    load: async () => (await import('./doctor/doctor.ts')).doctorCommand,
  },
  {
    name: 'compare',
    summary: "Compare a gateway's responses with those of the node",
    load: async () => (await import('./compare/compare.ts')).compareCommand,
  },
  {
    name: 'init',
    summary: 'Write a cluster file, with its secret and certificates',
    load: async () => (await import('./cluster-file/init.ts')).initCommand,
  },
  {
    name: 'run',
    summary: "Run this machine's roles, as the cluster file describes",
    load: async () => (await import('./cluster-file/run.ts')).runCommand,
  },
  {
    name: 'master',
    summary: "Run a master: verify a node's blocks and publish them",
    load: async () => (await import('./master/master.ts')).masterCommand,
  },
  {
    name: 'replica',
    summary: 'Run a replica: apply the feed and serve JSON-RPC',
    load: async () => (await import('./replica/replica.ts')).replicaCommand,
  },
  {
    name: 'gateway',
    summary: 'Run a gateway: a JSON-RPC load balancer with a monotonic head',
    load: async () => (await import('./gateway/gateway.ts')).gatewayCommand,
  },
  {
    name: 'dashboard',
    summary: 'Serve the web dashboard',
    load: async () => (await import('./status/dashboard.ts')).dashboardCommand,
  },
  {
    name: 'status',
    summary: "Show the cluster's health (--watch, --members, --json)",
    load: async () => (await import('./status/status-command.ts')).statusCommand,
  },
  {
    name: 'drain',
    summary: 'Stop a replica without failing a request',
    load: async () => (await import('./replica/drain.ts')).drainCommand,
  },
  {
    name: 'snapshot create',
    summary: 'Take a verified snapshot of a running replica',
    load: async () => (await import('./snapshot/create.ts')).createCommand,
  },
  {
    name: 'snapshot list',
    summary: 'List snapshots',
    load: async () => (await import('./snapshot/repository.ts')).listCommand,
  },
  {
    name: 'snapshot verify',
    summary: "Verify a snapshot's chunks and state root",
    load: async () => (await import('./snapshot/repository.ts')).verifyCommand,
  },
  {
    name: 'snapshot prune',
    summary: 'Delete old snapshots and unreferenced chunks',
    load: async () => (await import('./snapshot/repository.ts')).pruneCommand,
  },
  {
    name: 'snapshot restore',
    summary: "Restore a replica's data directory from a snapshot",
    load: async () => (await import('./snapshot/restore.ts')).restoreCommand,
  },
  {
    name: 'snapshot retain',
    summary: 'Test a restore, then trim the feed up to that snapshot',
    load: async () => (await import('./snapshot/retain.ts')).retainCommand,
  },
  {
    name: 'state import',
    summary: 'Give a replica the full state from a dump, or old state',
    load: async () => (await import('./replica/state-import.ts')).stateImportCommand,
  },
  {
    name: 'key',
    summary: 'Manage API keys',
    load: async () => (await import('./gateway/key-command.ts')).apiKeyCommand,
  },
  {
    name: 'config show',
    summary: 'Print the effective options, their sources, and all limits',
    load: async () => (await import('./config.ts')).configShowCommand,
  },
  {
    name: 'feed serve',
    summary: 'Run a feed host: the embedded alternative to Kafka',
    load: async () => (await import('./feed/feed.ts')).feedServeCommand,
  },
  {
    name: 'feed inspect',
    summary: "Print a feed's records, or a summary of them",
    load: async () => (await import('./feed/feed.ts')).feedInspectCommand,
  },
  {
    name: 'feed upgrade',
    summary: 'Upgrade a feed to the newest record schema',
    load: async () => (await import('./feed/feed-upgrade.ts')).feedUpgradeCommand,
  },
  {
    name: 'feed verify',
    summary: 'Verify every record of a feed against the block headers',
    load: async () => (await import('./feed/feed-verify.ts')).feedVerifyCommand,
  },
  {
    name: 'control serve',
    summary: 'Run a member of the control store',
    load: async () => (await import('./control/serve.ts')).controlServeCommand,
  },
  {
    name: 'control get',
    summary: 'Read a key',
    load: async () => (await import('./control/keys.ts')).getCommand,
  },
  {
    name: 'control set',
    summary: 'Write a key',
    load: async () => (await import('./control/keys.ts')).setCommand,
  },
  {
    name: 'control delete',
    summary: 'Delete a key',
    load: async () => (await import('./control/keys.ts')).deleteCommand,
  },
  {
    name: 'control watch',
    summary: 'Watch the keys under a prefix',
    load: async () => (await import('./control/keys.ts')).watchCommand,
  },
  {
    name: 'control members',
    summary: 'List the members of the control store',
    load: async () => (await import('./control/membership.ts')).membersCommand,
  },
  {
    name: 'control add',
    summary: 'Add a member to the control store',
    load: async () => (await import('./control/membership.ts')).addCommand,
  },
  {
    name: 'control remove',
    summary: 'Remove a member from the control store',
    load: async () => (await import('./control/membership.ts')).removeCommand,
  },
  {
    name: 'control move-leader',
    summary: 'Transfer leadership to another member',
    load: async () => (await import('./control/membership.ts')).moveLeaderCommand,
  },
  {
    name: 'maintain',
    summary: 'Run a command on a node while another node serves',
    load: async () => (await import('./master/maintain.ts')).maintainCommand,
  },
  {
    name: 'switch',
    summary: 'Switch the gateways to another generation or cluster',
    load: async () => (await import('./control/switch.ts')).switchCommand,
  },
  {
    name: 'check',
    summary: "Recompute a store's state root from its flat state",
    load: async () => (await import('./replica/check.ts')).checkCommand,
  },
  {
    name: 'plan',
    summary: 'Estimate the availability of independent clusters',
    load: async () => (await import('./snapshot/plan.ts')).planCommand,
  },
  {
    name: 'completion',
    summary: 'Print a completion script for bash, zsh or fish',
    load: async () => (await import('./completion.ts')).completionCommand,
  },
]
