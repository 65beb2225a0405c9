/**
 * Mutants (deliberate bugs) of the control store, grouped by the simulation scenario that must detect them.
 */
import type { Mutant, TestedMutant } from './mutants.ts'

type Row = readonly [name: string, file: string, find: string, replace: string]

function mutantsOf(world: string, folder: string, rows: readonly Row[]): Mutant[] {
  const seedsMin = world === 'machines' ? 2_000 : 300
  return rows.map(([name, file, find, replace]) => ({
    name: `control: ${name}`,
    file: `${folder}${file}.ts`,
    find,
    replace,
    caughtBy: ['control', 'live', 'bug'],
    scenario: `control-${world}`,
    seedsMin,
  }))
}

/**
 * Defines a mutant that a unit test must detect, because seeds too rarely produce the necessary order of
 * events.
 */
function tested(words: string, [name, file, find, replace]: Row): TestedMutant {
  return {
    name: `control: ${name}`,
    file: `src/control/raft/${file}.ts`,
    find,
    replace,
    test: ['src/control/raft/raft.test.ts', words],
  }
}

export const controlMutants: readonly (Mutant | TestedMutant)[] = [
  ...mutantsOf('machines', 'src/control/raft/', [
    ['a member votes for several candidates in one term', 'leader-election', '!isFree || ', ''],
    ['a member votes for a candidate with an older log', 'leader-election', ' || !isUpToDate', ''],
    ['the longer log wins regardless of its term', 'leader-election', 'request.last.term - own.term || ', ''],
    ['a vote is not recorded', 'leader-election', '  raft.vote = from\n', ''],
    ['a vote is not synced', 'effects', 'mustSync = hasVoted || ', 'mustSync = '],
    ['a restart loses the vote', 'state', 'vote: hardState.vote', 'vote: NO_MEMBER'],
    ['a vote is sent before it is synced', 'state', "['voteReply', ", '['],
    ['an append is acknowledged before its sync', 'state', "'appended', 'mismatch'", "'mismatch'"],
    [
      'a PreVote counts as a vote',
      'leader-election',
      "if (isPreVote !== (body.kind === 'preVoteReply')) return",
      '',
    ],
    [
      'a follower votes during the leader lease',
      'leader-election',
      '!request.isTransfer && isInLeaderLease(raft, term)',
      'false',
    ],
    [
      'a leader lease lasts three times too long',
      'follower',
      'sentMs + raft.options.leaseMs',
      'sentMs + 3 * raft.options.leaseMs',
    ],
    ['a leader lease outlives a leadership transfer', 'reads', ' || leader.hasSentTimeoutNow', ''],
    [
      'a leader serves reads before it has committed in its term',
      'reads',
      'log.termAt(log.commit) === term',
      'true',
    ],
    [
      'a read is confirmed by an earlier heartbeat round',
      'reads',
      'round: leader.round }',
      'round: leader.round - 1 }',
    ],
    [
      'a heartbeat commits entries that the follower may lack',
      'reads',
      'Math.min(progress.match, raft.log.commit)',
      'raft.log.commit',
    ],
    [
      'an entry of an old term is committed by counting replicas',
      'replication',
      ' || raft.log.termAt(index) !== raft.term',
      '',
    ],
    [
      'sent entries count as stored',
      'replication',
      'leader.progress.get(id)?.match ?? 0',
      '(leader.progress.get(id)?.next ?? 1) - 1',
    ],
    [
      'a leader waits forever for the response to a lost append',
      'replication',
      "body.cause === 'read'",
      'true',
    ],
    [
      'an append ignores the term of the previous entry',
      'follower',
      '!log.has(previous)',
      'previous.index > log.lastIndex',
    ],
    ['a delayed append truncates the log', 'follower', 'if (!log.has(entry)) ', ''],
    ['a follower keeps a conflicting entry', 'follower', '!log.has(entry)', 'entry.index > log.lastIndex'],
    ['a snapshot does not restore its membership', 'follower', 'raft.membership = mark.membership', ''],
    ['a replaced entry is not stored', 'log', 'this.storing = Math.min(this.storing, this.lastIndex)', ''],
    [
      'messages from old terms are accepted',
      'raft',
      'if (term < raft.term) return replyWithNewerTerm(raft, message)',
      '',
    ],
    ['a joint commit needs only the new voters', 'membership', ', reachedByMajority(outgoing, reached)', ''],
    [
      'a joint election needs only the new voters',
      'membership',
      '[voters, outgoing].every',
      '[voters].every',
    ],
    ['several voters change without joint consensus', 'membership', 'moved.length > 1', 'false'],
    ['two membership changes run concurrently', 'proposals', 'leader.changeIndex <= log.applied && ', ''],
    [
      'a candidate ignores the vote rejection of a removed leader',
      'raft',
      '!body.isGranted) learnFromRejection',
      'false) learnFromRejection',
    ],
  ]),
  ...mutantsOf('members', 'src/control/server/', [
    ['a retried write is applied twice', 'store/store', 'if (session.number === last) return remembered', ''],
    ['a failed guard does not stop a write', 'store/store', '?? 0) !== revision', '?? 0) < revision'],
    ['a restore loses the keys attached to leases', 'store/store', 'table === this.keys', 'false'],
    [
      'an incremental snapshot omits deletions',
      'store/table',
      'this.changed.set(row.key, row)',
      'if (row.revision > 0) this.changed.set(row.key, row)',
    ],
    ['a watch repeats its last change', 'store/store', 'revision <= after', 'revision < after - 1'],
    ['a watch skips compacted changes', 'store/store', 'if (after < this.#floor) return undefined', ''],
    [
      'a watch reports no changes',
      'store/store',
      'slice(first).filter(({ key }) => key.startsWith(prefix))',
      'slice(first).filter(() => false)',
    ],
    ['a watch misses deletions', 'store/store', 'this.history.add(', 'if (value !== null) this.history.add('],
    ['a lease expires early', 'member/writes', 'Number(row.value) * DRIFT', 'Number(row.value) / 2'],
    ['a deposed leader responds with the results of another', 'member/driver', 'this.writes.abandon()', ''],
    [
      'a read does not wait for its read index',
      'member/reads',
      'raft.log.applied < batch.index',
      'batch.index === Infinity',
    ],
    ['a stale read has no age limit', 'member/reads', ' < read.staleMs', ' < Infinity'],
    ['a client does not read its own write', 'member/reads', ' || store.revision < atLeast', ''],
    [
      'a member responds before its journal is synced',
      'member/persistence',
      'await dataDir.journal.write({ hardState: this.#hardState, isRestart, entries })',
      'dataDir.journal.write({ hardState: this.#hardState, isRestart, entries }).catch(() => {})',
    ],
    ['the journal is trimmed beyond the snapshot', 'disk/journal', 'this.#records[0]?.position ?? ', ''],
    ['a snapshot is not synced', 'disk/snapshots', 'await sync()\n      return end', 'return end'],
    [
      'the directory entry of a snapshot is not synced',
      'disk/snapshots',
      'await this.#deps.disk.syncDirectory()',
      '',
    ],
  ]),
  ...mutantsOf('etcd', 'src/control/', [
    ['the etcd client does not track its last read revision', 'etcd/client', 'trackRevision(revision)', ''],
    [
      'a retry gets a new sequence number',
      'client/session',
      'number: session.number }',
      'number: ++session.number }',
    ],
    ['an etcd write does not check the sequence number', 'etcd/writes', 'compare: isNew', 'compare: []'],
    ['every etcd read may be stale', 'etcd/client', "serializable: read === 'any'", 'serializable: true'],
    ['an etcd watch resumes one revision late', 'etcd/watch', 'after + 1', 'after + 2'],
  ]),
  tested('no further', [
    'a follower commits beyond the appended entries',
    'follower',
    'Math.min(commit, index)',
    'Math.min(commit, log.lastIndex)',
  ]),
  tested('late snapshot', ['a snapshot drops matching entries', 'follower', 'raft.log.has(mark)', 'false']),
  tested('just started', [
    'a restarted member ignores the leader lease',
    'state',
    'hardState.term > 0',
    'false',
  ]),
  tested('previous incarnation', [
    'a vote for a lost log counts',
    'leader-election',
    '!log.has(body.last)',
    'false',
  ]),
  {
    name: 'control: a replay keeps replaced entries',
    file: 'src/control/server/disk/journal.ts',
    find: 'entries.length = Math.max(offset, 0)',
    replace: '',
    test: ['src/control/server/disk/journal.sim.test.ts', 'a later entry replace'],
  },
  tested('its own vote', [
    'a candidate leads before its term is synced',
    'leader-election',
    ' || !role.votes.has(raft.options.id)',
    '',
  ]),
  tested('put back', [
    'a storage acknowledgement from an old term counts',
    'effects',
    ' || term !== raft.term',
    '',
  ]),
  tested('not campaign', [
    'a member campaigns with an outdated membership',
    'leader-election',
    'log.applied, log.commit',
    '0, 0',
  ]),
]
