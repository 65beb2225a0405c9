/** Decides which changes of the cluster file restart a process, and which of those may interrupt the run of a scheduled job. */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { type Process, snapshotOptions } from '#service/cluster-file/processes.ts'
import { methodListOptions } from '#gateway/forward/options.ts'
import { liveMasterOptions } from '#master/options.ts'

/** The files with credentials. A restart applies a change, and closes the connections that the old ones have opened. */
const CREDENTIAL_FILES = /^(.*(secret|token)-file|(tls|etcd|kafka)-(cert|key|ca)|engine-jwt)$/
/** The seeds matter only at the start, and a gateway or a master follows the others by itself. */
const WITHOUT_RESTART = [
  'join',
  ...Object.values({ ...methodListOptions, ...liveMasterOptions }).map(({ flag }) => flag),
]
/** The options that the file gives to a process although it does not use them. Only gateways use the control store. */
const UNUSED = {
  master: /^etcd-/,
  replica: /^etcd-/,
  gateway: /^(feed|chain|kafka-.*|accept-history-loss|datadir)$/,
  dashboard: /^(id|feed|chain|(kafka|etcd)-.*|accept-history-loss|datadir|min-free-disk|max-response-size)$/,
  feed: /^(id|embedded|feed|chain|etcd-.*|max-response-size)$/,
  control:
    /^(id|standalone|feed|chain|kafka-.*|accept-history-loss|datadir|min-free-disk|max-response-size)$/,
  snapshot: /^(control|chain|etcd-.*|max-response-size|trim|retention-time)$/,
  retain: /^(control|chain|etcd-.*|max-response-size|trim|duty-cycle|trie|check-interval)$/,
} satisfies Record<Process['role'], RegExp>
/** The options that say where a run works, how fast, and what it deletes. */
const INTERRUPTING = {
  snapshot: ['datadir', 'snapshots', 's3-endpoint', 'keep', 'duty-cycle'],
  retain: ['datadir', 'snapshots', 's3-endpoint', 'keep', 'retention-time', 'trim'],
}

/** Returns a text that changes whenever the process needs a restart. */
export function fingerprintOf({ role, machine, args, options }: Process): string {
  const values = Object.entries(options).flatMap(([flag, { text }]) =>
    WITHOUT_RESTART.includes(flag) || UNUSED[role].test(flag)
      ? []
      : `${flag}=${text} ${CREDENTIAL_FILES.test(flag) ? tryReadText(text) : ''}`,
  )
  return JSON.stringify([role, machine, args, values.sort()])
}

/** Returns true if a job may finish its run, which can take a day, before `file` restarts it or moves it to another machine. */
export function mayFinishRun({ role, machine, options }: Process, file: ClusterFile): boolean {
  if (role !== 'snapshot' && role !== 'retain') return false
  const host = file.hosts.find(({ name }) => name === machine)
  const next = snapshotOptions(file, host, role)
  return INTERRUPTING[role].every((flag) => next[flag]?.text === options[flag]?.text)
}
