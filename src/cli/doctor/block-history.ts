/** Warns if the blocks that replicas prune will be available nowhere, because the node prunes them too. */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import type { Finding } from '#master/profile/findings.ts'
import type { ClientProfile, Refusal, Retention } from '#master/profile/profile.ts'

/**
 * Returns a finding (a line of `drover doctor`'s report) on the old blocks that replicas prune. It is a
 * warning if the node prunes blocks or receipts too, and only a note if the node prunes just its transaction
 * index. There is none if the node prunes nothing, or if a replica of the cluster file keeps all blocks.
 */
export function checkBlockHistory(
  { blocks, storedReceipts, tx }: Pick<ClientProfile, 'blocks' | 'storedReceipts' | 'tx'>,
  file?: Pick<ClusterFile, 'machines'>,
): Finding[] {
  if (file?.machines.some(({ processes }) => processes.some(keepsAllBlocks))) return []

  const topic = 'retention'
  const start =
    'replicas prune the blocks outside --block-history (default: 30d, if the disk has room), and the node'

  if (prunes(blocks) || prunes(storedReceipts)) {
    const isUncertain = !prunes(blocks) && storedReceipts.kind === 'offered' && storedReceipts.isLowerBound
    const what = isUncertain
      ? 'may prune receipts too (the old blocks that were sampled have too few transactions to tell)'
      : 'prunes blocks or receipts too'

    const text = `${start} ${what}: a read of those that neither has gets error 4444, and a lookup by hash finds nothing`
    const remedy =
      'if callers need them, set --block-history all on two replicas, and add an upstream for what the node has already pruned'
    return [{ topic, status: 'limited', text, remedy }]
  }

  // The node keeps its blocks, but may still prune its transaction index, as geth does by default.
  const text = `${start} serves them, but does not find transactions by hash once they have left its index`
  return prunes(tx) ? [{ topic, status: 'ok', text }] : []
}

/** Returns whether a process is a replica that is configured never to prune blocks. */
function keepsAllBlocks({ role, options }: Process): boolean {
  const serve = options['serve']?.text
  if (role !== 'replica' || serve === 'state') return false

  const blockHistory = options['block-history']?.text
  if (blockHistory === 'all') return true

  // A replica with `--serve index`, which stores only blocks, receipts and logs, keeps all blocks by default.
  // Other replicas do so if they keep the state of all blocks.
  if (serve === 'index') return blockHistory === undefined
  return options['state-history']?.text === 'all'
}

/**
 * Returns whether the node has pruned some of this data, or keeps it only for a fixed number of recent
 * blocks.
 */
function prunes(data: Retention | Refusal): boolean {
  return data.kind === 'offered' && (data.oldest > 1 || data.window !== undefined)
}
