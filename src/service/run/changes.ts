/**
 * Decides which changes of the cluster file restart a process, and which of those may interrupt the run of a
 * scheduled job. The two jobs are `snapshot`, which takes snapshots, and `retain`, which trims the feed
 * behind them.
 */
import { hash } from 'node:crypto'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { type Process, snapshotOptions } from '#service/cluster-file/processes.ts'
import { methodListOptions } from '#gateway/forward/options.ts'
import { liveMasterOptions } from '#master/options.ts'
import { filesOf } from '#service/runtime/credentials/kafka.ts'

/**
 * Matches the flags of files with credentials. A change of their contents restarts the process, which also
 * closes the connections that were opened with the old credentials.
 */
const CREDENTIAL_FILES = /^(.*(secret|token)-file|(tls|etcd|kafka)-(cert|key|ca)|engine-jwt)$/
/**
 * The flags whose change needs no restart. The gossip seeds in `--join` matter only at the start. The other
 * flags, such as `--prefer-node`, are reloaded by a gateway or a master while it runs.
 */
const WITHOUT_RESTART = [
  'join',
  ...Object.values({ ...methodListOptions, ...liveMasterOptions }).map(({ flag }) => flag),
]
/**
 * The flags that the file gives to each role although the role does not use them. For example, only gateways
 * use the control store.
 */
const UNUSED = {
  master: /^etcd-/,
  replica: /^etcd-/,
  gateway: /^(feed|chain|kafka-.*|accept-history-loss|datadir)$/,
  dashboard: /^(id|feed|chain|(kafka|etcd)-.*|accept-history-loss|datadir|min-free-disk|max-response-size)$/,
  feed: /^(id|embedded|feed|chain|etcd-.*|max-response-size)$/,
  control:
    /^(id|standalone|feed|chain|kafka-.*|accept-history-loss|datadir|min-free-disk|max-response-size)$/,
  snapshot: /^(control|chain|etcd-.*|max-response-size|retention-time)$/,
  retain: /^(control|chain|etcd-.*|max-response-size|duty-cycle|trie)$/,
} satisfies Record<Process['role'], RegExp>
/**
 * The flags whose change interrupts a job's current run. They determine where it works, how fast, and what it
 * deletes.
 */
const INTERRUPTING = {
  snapshot: ['datadir', 'snapshots', 's3-endpoint', 'keep', 'duty-cycle'],
  retain: ['datadir', 'snapshots', 's3-endpoint', 'keep', 'retention-time', 'trim'],
}

/** Returns a hash that changes whenever the process needs a restart. */
export function fingerprintOf({ role, machine, args, options, replica }: Process): string {
  const values = Object.entries(options)
    .filter(([flag]) => !WITHOUT_RESTART.includes(flag) && !UNUSED[role].test(flag))
    .map(
      ([flag, { text }]) =>
        `${flag}=${text} ${
          CREDENTIAL_FILES.test(flag)
            ? filesOf(flag, text)
                .map((path) => tryReadText(path))
                .join('\n')
            : ''
        }`,
    )
  return hash(
    'sha256',
    JSON.stringify([role, machine, args, values.sort(), replica && fingerprintOf(replica)]),
  )
}

/**
 * Returns true if a job may finish its current run, which can take a day, before the changed `file` restarts
 * it or moves it to another machine. It may unless one of its `INTERRUPTING` flags has changed.
 */
export function mayFinishRun({ role, machine, options }: Process, file: ClusterFile): boolean {
  if (role !== 'snapshot' && role !== 'retain') return false

  const host = file.hosts.find(({ name }) => name === machine)
  const next = snapshotOptions(file, host, role)
  return INTERRUPTING[role].every((flag) => next[flag]?.text === options[flag]?.text)
}
