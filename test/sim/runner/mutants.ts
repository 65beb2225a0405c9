/**
 * Mutation testing for the simulation. A mutant is a deliberate bug in the production code, and the
 * simulation must detect each one, which proves that its checkers can fail. `find` must occur exactly once in
 * the file, so that a mutant has to be updated when its code changes.
 */
export interface Mutant {
  readonly name: string
  readonly file: string
  readonly find: string
  readonly replace: string
  /** The guarantees, any of which may be the first that this bug violates. */
  readonly caughtBy: readonly string[]
  readonly scenario: string
  /** The minimum number of seeds to run, for a bug that few seeds trigger. */
  readonly seedsMin?: number
}

export interface TestedMutant extends Pick<Mutant, 'name' | 'file' | 'find' | 'replace'> {
  /** The test file, and a part of the name of the test that must fail. */
  readonly test: readonly [file: string, words: string]
}

export const mutants: readonly (Mutant | TestedMutant)[] = [
  {
    name: 'a reorg does not undo the old branch',
    file: 'src/store/progress/commit-plan.ts',
    find: 'plan.undo.find((block) => sameBlock(block, head))',
    replace: 'plan.undo.find(() => false)',
    caughtBy: ['bug', 'P1', 'P3'],
    scenario: 'reorgs',
  },
  {
    name: 'trust: a dispute does not stop the head',
    file: 'src/feed/fork-choice/disputes/disputes.ts',
    find: 'if (stopsAtDisputes(state)) state.dispute = dispute',
    replace: '',
    caughtBy: ['P3'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: a block needs no votes',
    file: 'src/feed/fork-choice/head-selection.ts',
    find: 'lackingVotes.has(hash)',
    replace: 'false',
    caughtBy: ['P2', 'P3'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: one execution client votes twice',
    file: 'src/feed/fork-choice/disputes/agreement.ts',
    find: 'vote.client === client || ',
    replace: '',
    caughtBy: ['P3'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: a fence does not end the dispute',
    file: 'src/feed/fork-choice/disputes/fence.ts',
    find: 'state.dispute = undefined',
    replace: ';',
    caughtBy: ['live'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: a fence starts one block too late',
    file: 'src/feed/fork-choice/disputes/fence.ts',
    find: 'Math.max(fence.from,',
    replace: 'Math.max(fence.from + 1,',
    caughtBy: ['P2', 'P3', 'live'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: a fenced master is not excluded',
    file: 'src/feed/fork-choice/disputes/fence.ts',
    find: 'master === id',
    replace: 'false',
    caughtBy: ['P2', 'P3', 'live'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: a fence keeps side-chain frames',
    file: 'src/feed/fork-choice/disputes/fence.ts',
    find: '...tree.dropSide(), ',
    replace: '',
    caughtBy: ['P2', 'P3', 'live'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: the head moves backwards after a fence',
    file: 'src/feed/fork-choice/head-selection.ts',
    find: 'event.head.number < state.head.number) return []',
    replace: 'path.blocks.length === 0) return []',
    test: ['src/feed/fork-choice/machine.test.ts', 'agrees with the reference implementation'],
  },
  {
    name: 'trust: a replica keeps a void block that is published again',
    file: 'src/replica/sync/reorg/pending-head-change.ts',
    find: ' && !isVoid',
    replace: '',
    caughtBy: ['P2', 'P5'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: a master does not derive void blocks again',
    file: 'src/master/disputes/enforce.ts',
    find: 'if (readBack.redo() !== undefined) {',
    replace: 'if (false) {',
    caughtBy: ['live', 'P2'],
    scenario: 'dishonest-master',
  },
  {
    name: 'trust: a master treats void frames as published',
    file: 'src/master/feed/read-back.ts',
    find: 'this.#frames.keepOnly(this.canonical())',
    replace: '',
    caughtBy: ['live'],
    scenario: 'dishonest-master',
  },
  {
    name: 'an undone slot keeps its value',
    file: 'src/store/diff-layers/undo-delta.ts',
    find: 'putLatest(tx, tagged, before, context)',
    replace: 'if (tagged[0] !== Tag.slot || before.length === 0) putLatest(tx, tagged, before, context)',
    caughtBy: ['P1', 'live', 'bug'],
    scenario: 'reorgs',
  },
  {
    name: 'undoing a new slot does not remove it',
    file: 'src/store/diff-layers/undo-delta.ts',
    find: 'putLatest(tx, tagged, before, context)',
    replace: 'if (tagged[0] !== Tag.slot || before.length > 0) putLatest(tx, tagged, before, context)',
    caughtBy: ['P1', 'live', 'bug'], // `bug` if the delta of an undone block then has a different hash
    scenario: 'reorgs',
  },
  {
    name: 'state history loses the previous value of a slot',
    file: 'src/store/diff-layers/merge.ts',
    find: 'history.add(tagged, change.block.number, value)',
    replace:
      "history.add(tagged, change.block.number, tableOf(tagged) === 'storage' ? new Uint8Array() : value)",
    caughtBy: ['P1'],
    scenario: 'reorgs',
  },
  {
    name: 'the logs of an undone block are not removed',
    file: 'src/store/rows/chain-rows.ts',
    find: "for (let i = 0; i < logCount; i++) removeParts(tx, 'logs', logPrefix(header.number, i))",
    replace: '',
    caughtBy: ['P1', 'P4', 'P5', 'bug'],
    scenario: 'reorgs',
  },
  {
    name: 'an undone block is not kept in the side-chain store',
    file: 'src/replica/sync/reorg/undo-apply.ts',
    find: '!dropped.has(block.hash)',
    replace: 'false',
    caughtBy: ['bug', 'live'],
    scenario: 'reorgs',
  },
  {
    name: 'the feed position is stored one record too low',
    file: 'src/replica/sync/follow/commit-writer.ts',
    find: 'writer.setMachine(position, ',
    replace: 'writer.setMachine(position - 1, ',
    caughtBy: ['bug', 'P3'],
    scenario: 'crashes',
  },
  {
    name: 'the feed position is not committed with the block',
    file: 'src/replica/sync/follow/commit-writer.ts',
    find: 'this.#sideChain.write(writer, pending.obsoleteAfter())',
    replace:
      'this.#sideChain.write(writer, pending.obsoleteAfter())\n      if (this.#sequence % 3 === 0) return',
    caughtBy: ['bug', 'P3', 'P1', 'live'],
    scenario: 'crashes',
  },
  {
    name: 'a reorg to a lower head is not deferred',
    file: 'src/replica/sync/reorg/reorg-hold.ts',
    find: 'const HOLD_BLOCK_TIMES = 2',
    replace: 'const HOLD_BLOCK_TIMES = 0',
    caughtBy: ['P3'],
    scenario: 'reorgs',
  },
  {
    name: 'a restarted gateway serves before it knows the end of the feed',
    file: 'src/gateway/head/machine/head-switch.ts',
    find: 'if (from === undefined || head.position < from) return false',
    replace: 'if (from === -1) return false',
    caughtBy: ['P3'],
    scenario: 'lagging',
  },
  {
    name: 'a replica responds at a head that it does not have',
    file: 'src/replica/rpc/view/rpc-context.ts',
    find: 'if (sameBlock(snapshot.heads.head, head)) return true',
    replace: 'if (snapshot.heads.head.number > 0) return true',
    caughtBy: ['P1', 'P8', 'P4', 'bug'],
    scenario: 'reorgs',
  },
  {
    name: "latest is the store's newest block instead of the request's head",
    file: 'src/replica/rpc/view/rpc-context.ts',
    find: `    case 'latest':
      return head.head.number`,
    replace: `    case 'latest':
      return snapshot.heads.head.number`,
    caughtBy: ['P8', 'P1'],
    scenario: 'mixed',
  },
  {
    name: 'the feed host acknowledges an append before it is synced',
    file: 'src/io/record-log/segmented-log.ts',
    find: `    await segment.file.write(segment.end, parts)
    await segment.file.sync().catch((error: unknown) => this.#break(segment, error))`,
    replace: '    await segment.file.write(segment.end, parts)',
    caughtBy: ['P5', 'bug'],
    scenario: 'disk',
  },
  {
    name: 'records can be read before they are synced',
    file: 'src/io/record-log/segmented-log.ts',
    find: `    await segment.file.sync().catch((error: unknown) => this.#break(segment, error))
    // Only now: no record is read before it is synced.
    for (const offset of offsets) segment.offsets.push(offset)
    segment.next += offsets.length
    const bytes = at - segment.end
    segment.end = at`,
    replace: `    for (const offset of offsets) segment.offsets.push(offset)
    segment.next += offsets.length
    const bytes = at - segment.end
    segment.end = at
    for (const listener of this.#listeners) listener(bytes)
    await segment.file.sync()`,
    caughtBy: ['P5', 'bug', 'live'],
    scenario: 'disk',
  },
  {
    name: 'a higher head wins while the leader is alive',
    file: 'src/feed/fork-choice/head-selection.ts',
    find: '(head.number > state.head.number && isLeaderDown(state)) || // 4c',
    replace: 'head.number > state.head.number || // 4c',
    caughtBy: ['P3'],
    scenario: 'reorgs',
  },
  {
    name: 'an execution client that lost its state rewinds the cluster',
    file: 'src/feed/fork-choice/head-selection.ts',
    find: 'if (!state.allowRewind || id !== state.leader) return false',
    replace: 'if (id !== state.leader) return false',
    caughtBy: ['P3', 'bug'],
    scenario: 'reorgs',
    seedsMin: 400,
  },
  {
    name: 'the safe head moves backwards when a master reports a lower block',
    file: 'src/feed/fork-choice/head-selection.ts',
    find: 'else if (onChain(event.safe) && event.safe.number > state.safe.number) state.safe',
    replace: 'else if (onChain(event.safe)) state.safe',
    caughtBy: ['P3', 'bug', 'live'],
    scenario: 'reorgs',
  },
  {
    name: 'the finalized head moves backwards',
    file: 'src/feed/fork-choice/head-selection.ts',
    find: 'if (onChain(event.finalized) && event.finalized.number > state.finalized.number)',
    replace: 'if (onChain(event.finalized))',
    caughtBy: ['P3', 'bug', 'live'],
    scenario: 'mixed',
  },
  {
    name: 'a restarted master does not compare its store with the feed',
    file: 'src/master/source/rewind-unpublished.ts',
    find: "return number === head.number ? head : executor.request('undoTo', { number })",
    replace: 'return number > 0 ? head : head',
    caughtBy: ['live', 'bug'],
    scenario: 'crashes',
    seedsMin: 300,
  },
  {
    name: 'a master forgets a published block whose commit failed',
    file: 'src/master/execute/deferred-commit.ts',
    find: '      const fields = { block: describeBlock(block), reason: messageOf(error) }\n',
    replace:
      '      const fields = { block: describeBlock(block), reason: messageOf(error) }\n      this.discard()\n',
    caughtBy: ['bug', 'live'],
    scenario: 'disk',
    seedsMin: 300,
  },
  {
    name: 'a reorg leaves the uncommitted block of a master in place',
    file: 'src/master/execute/executor.ts',
    find: '        deferred.discard()\n',
    replace: '',
    caughtBy: ['bug', 'live'],
    scenario: 'reorgs',
    seedsMin: 300,
  },
  {
    name: 'records of a lost append are not published again',
    file: 'src/feed/fork-choice/publish-queue.ts',
    find: `  lost(): void {
    this.#appending = 0`,
    replace: `  lost(): void {
    this.appended()`,
    caughtBy: ['live', 'bug'],
    scenario: 'crashes',
  },
  {
    name: 'a leader that was suspended for seconds publishes without reading the feed',
    file: 'src/feed/fork-choice/publish-queue.ts',
    find: 'if (isLate && this.#slowReads < SLOW_READS_MAX) this.#resumedMs = nowMs',
    replace: '',
    caughtBy: ['P5'],
    scenario: 'paused-masters',
  },
  {
    name: 'a frame that was read back is published again',
    file: 'src/feed/fork-choice/publish-queue.ts',
    find: "(item) => item.kind === 'head' || needs(item.frame.block, item.frame.deltaHash),",
    replace: "(item) => item.kind === 'head' || item.frame.bytes.length > 0,",
    caughtBy: ['P5'],
    scenario: 'calm',
  },
  {
    name: 'a master mistakes a block of another branch for its own',
    file: 'src/master/client/chain-walker.ts',
    find: "(await this.#deps.executor.request('hashAt', { number: ref.number })) === ref.hash",
    replace: 'true',
    caughtBy: ['live', 'bug', 'P3'],
    scenario: 'reorgs',
  },
  {
    name: 'a transaction is shown in its block regardless of the served head',
    file: 'src/gateway/forward/transaction-lookup.ts',
    find: 'return { ...response, json: JSON.stringify(pendingObject(found)) }',
    replace: 'return response',
    caughtBy: ['P4'],
    scenario: 'reorgs',
  },
  {
    name: 'the first replica to report a position decides its head',
    file: 'src/gateway/head/machine/claims.ts',
    find: 'const vote = countVotes(voters, byVoter)',
    replace: 'const vote = countVotes(new Set(byVoter.keys()), byVoter)',
    // 100 seeds of `faulty-replicas` do not find it: their masters contradict the wrong replica.
    test: ['src/gateway/head/machine/claims.test.ts', 'every order of reports'],
  },
  {
    name: 'a replica that reports wrong heads stays in routing',
    file: 'src/gateway/head/machine/claims.ts',
    find: `if (group === undefined || group.agreementsNeeded > 0) return false
  const claim = group.claims.get(head.position)`,
    replace: `if (group === undefined) return false
  const claim = head.position < 0 ? group.claims.get(0) : undefined`,
    caughtBy: ['P1', 'P8'],
    scenario: 'faulty-replicas',
  },
  {
    name: 'requests stay with a stalled replica',
    file: 'src/gateway/head/feed-view.ts',
    find: 'if (silent.size > 0) abandonSilent()',
    replace: 'if (silent.size < 0) abandonSilent()',
    caughtBy: ['P7'],
    scenario: 'faulty-replicas',
  },
  {
    name: 'a transaction of another branch is shown in its block',
    file: 'src/gateway/forward/transaction-lookup.ts',
    find: 'if (Number(blockNumber) < Math.min(chainFrom, head.head.number + 1)) return response',
    replace: 'if (Number(blockNumber) <= head.head.number) return response',
    caughtBy: ['P4'],
    scenario: 'reorgs',
  },
  {
    name: 'the gateway does not limit requests in flight',
    file: 'src/gateway/routing/admission.ts',
    find: 'new Semaphore(limits.inFlightMax, { fairShare: true })',
    replace: 'new Semaphore(Number.POSITIVE_INFINITY)',
    caughtBy: ['P7'],
    scenario: 'network',
  },
  {
    name: 'a feed is not reopened after a rejected append',
    file: 'src/master/feed/feed-link.ts',
    find: 'await unused?.close().catch((error: unknown) => {',
    replace: 'await Promise.resolve().catch((error: unknown) => {',
    caughtBy: ['P7'],
    scenario: 'disk',
  },
  {
    name: 'an undone account keeps its balance',
    file: 'src/store/diff-layers/undo-delta.ts',
    find: 'putLatest(tx, tagged, before, context)',
    replace: 'if (tagged[0] !== Tag.account) putLatest(tx, tagged, before, context)',
    caughtBy: ['P1', 'bug', 'live'],
    scenario: 'deep-reorgs',
  },
  {
    name: 'one block in eight writes no history',
    file: 'src/store/diff-layers/merge.ts',
    find: 'history.add(tagged, change.block.number, value)',
    replace: 'if (change.block.number % 8 !== 3) history.add(tagged, change.block.number, value)',
    caughtBy: ['P1', 'bug'],
    scenario: 'deep-reorgs',
  },
  {
    name: 'the state history window is one block too short',
    file: 'src/replica/sync/follow/state-history.ts',
    find: 'return head - horizon.blocks',
    replace: 'return head - horizon.blocks + 1',
    caughtBy: ['P1', 'P4'],
    scenario: 'deep-reorgs',
  },
  {
    name: 'history that an undo may need is pruned',
    file: 'src/replica/sync/follow/state-history.ts',
    find: 'Math.min(heads.finalized.number, wanted(',
    replace: 'Math.min(heads.head.number, wanted(',
    caughtBy: ['P1', 'bug'],
    scenario: 'reorgs',
  },
  {
    name: 'one more history segment is pruned than reported',
    file: 'src/store/history/pruning.ts',
    find: 'Math.min(status.historyFrom, mergedTo(status))',
    replace: 'Math.min(status.historyFrom + 16, mergedTo(status))',
    caughtBy: ['P1', 'bug'],
    scenario: 'deep-reorgs',
  },
  {
    name: 'a restarted replica does not finish its head change',
    file: 'src/replica/sync/follow/starting-point.ts',
    find: 'const plan = readPlan(snapshot)',
    replace: 'const plan = snapshot.position < 0 ? readPlan(snapshot) : undefined',
    caughtBy: ['bug', 'P3', 'live'],
    scenario: 'interrupted-reorgs',
  },
  {
    name: "an RPC thread receives the response to another thread's request",
    file: 'src/replica/rpc/server/rpc-thread-mux.ts',
    find: 'caller.box.post({ ...update, nonce: caller.nonce })',
    replace: 'caller.box.post(update)',
    caughtBy: ['live', 'P3'],
    scenario: 'lagging',
  },
  {
    name: 'a transaction that no node accepted is reported as accepted',
    file: 'src/gateway/transactions/submit.ts',
    find: "return 'unsent'",
    replace: "return { kind: 'result', json: JSON.stringify(transactionHash(params)) }",
    caughtBy: ['P5'],
    scenario: 'crashes',
  },
  {
    name: 'a transaction that the execution client already knows is rejected',
    file: 'src/gateway/transactions/submit.ts',
    find: "reply.errorKind === 'alreadyKnown'",
    replace: 'false',
    caughtBy: ['P4'],
    scenario: 'calm',
  },
  {
    name: 'a read of a block that the execution client has dropped is not held',
    file: 'src/gateway/batch-order.ts',
    find: 'if (execution.staleHead === undefined) return',
    replace: 'return',
    caughtBy: ['live'],
    scenario: 'dropped-blocks',
  },
  {
    name: "order: a response is not held until the execution client's head is served",
    file: 'src/gateway/forward/hold.ts',
    find: 'while (settled?.clientHead !== undefined) {',
    replace: 'while (settled?.clientHead === null) {',
    caughtBy: ['P3'],
    scenario: 'lagging',
    seedsMin: 200,
  },
  {
    name: 'order: a held response is released at another block of its height',
    file: 'src/gateway/forward/hold.ts',
    find: 'return hash === served.head.hash',
    replace: 'return true',
    test: ['src/gateway/batch-order.test.ts', 'is sent again if'],
  },
  {
    name: "order: a call shares a read of the client's head that started before its response",
    file: 'src/master/forwarding/head-reader.ts',
    find: '    next = undefined\n    return requestHead((method, params) => client.request(method, params))',
    replace:
      'return requestHead((method, params) => client.request(method, params)).finally(() => (next = undefined))',
    test: ['src/gateway/batch-order.test.ts', 'share a read'],
  },
  {
    name: 'order: a lookup by hash is never held',
    file: 'src/rpc/revealed-head.ts',
    find: 'error === undefined : number >= from',
    replace: 'error === undefined : false',
    test: ['src/gateway/batch-order.test.ts', 'may reveal a block'],
  },
  {
    name: 'order: a resent transaction is rejected although a block has it',
    file: 'src/gateway/transactions/send.ts',
    find: 'included ?? reply',
    replace: 'reply',
    test: ['src/gateway/batch-order.test.ts', 'a resent transaction'],
  },
  {
    name: 'order: the side effects of a batch run concurrently',
    file: 'src/gateway/batch-order.ts',
    find: 'hasSideEffect(call) || hasSideEffect(next)',
    replace: 'false',
    test: ['src/gateway/batch-order.test.ts', 'between its neighbours'],
  },
  {
    name: 'order: a batch stays at its block after a call that waits for inclusion',
    file: 'src/gateway/batch-order.ts',
    find: 'WAITS_FOR_INCLUSION.test(method)',
    replace: 'false',
    test: ['src/gateway/batch-order.test.ts', 'waits for inclusion'],
  },
  {
    name: 'order: the reads of a batch move to a block after its own transaction',
    file: 'src/gateway/batch-order.ts',
    find: ' || !receipts.every(isNoReceipt)',
    replace: '',
    test: ['src/gateway/batch-order.test.ts', 'the reads of a batch move'],
  },
  {
    name: 'order: a transaction overtakes an earlier one at a slow client',
    file: 'src/gateway/transactions/delivery-order.ts',
    find: 'this.#unfinished.get(batch)?.get(server)?.then(request) ?? request()',
    replace: 'request()',
    test: ['src/gateway/batch-order.test.ts', '200 transactions'],
  },
  {
    name: 'order: a subscription starts before the side effects of its batch',
    file: 'src/rpc/subscriptions/socket/message-order.ts',
    find: 'if (hasSideEffect) {',
    replace: 'if (false) {',
    test: ['src/rpc/subscriptions/socket/socket-session.test.ts', 'only after the side effects'],
  },
  {
    name: 'a maintenance lease is granted while another is open',
    file: 'src/feed/fork-choice/leases.ts',
    find: 'if (open !== undefined)\n      return `${open.holder} is under',
    replace: 'if (open !== undefined && others > 1)\n      return `${open.holder} is under',
    caughtBy: ['P6'],
    scenario: 'maintenance',
  },
  {
    name: 'heartbeats still report serving during maintenance',
    file: 'src/master/loops.ts',
    find: "session.maintaining && session.phase !== 'draining'",
    replace: "session.maintaining && session.phase === 'syncing'",
    caughtBy: ['P6'],
    scenario: 'maintenance',
  },
  {
    name: 'a restarted master does not resume its open lease',
    file: 'src/master/maintenance/maintenance.ts',
    find: 'if (holder === this.#session.options.id && !this.#pendingDecisions.has(id)) this.#resume(id)',
    replace: '',
    caughtBy: ['P6'],
    scenario: 'maintenance',
  },
  {
    name: 'a lease does not end with the next serving heartbeat',
    file: 'src/feed/fork-choice/leases.ts',
    find: "return body.phase !== 'serving'",
    replace: "return body.phase !== 'draining'",
    caughtBy: ['P6'],
    scenario: 'maintenance',
  },
  {
    name: 'a side-chain view lacks the newest block of its branch',
    file: 'src/store/branch-snapshot.ts',
    find: 'stateAfter(snapshot.stateAt(from - 1), frames.slice(0, number - from + 1), pace)',
    replace: 'stateAfter(snapshot.stateAt(from - 1), frames.slice(0, number - from), pace)',
    caughtBy: ['P1'],
    scenario: 'reorgs',
  },
  {
    name: 'a side-chain view is built on the head instead of the fork block',
    file: 'src/store/branch-snapshot.ts',
    find: 'stateAfter(snapshot.stateAt(from - 1), ',
    replace: 'stateAfter(snapshot.stateAt(snapshot.heads.head.number), ',
    caughtBy: ['P1'],
    scenario: 'reorgs',
  },
  {
    name: 'the trie is not undone',
    file: 'src/store/writer.ts',
    find: 'if (trieKeys === undefined) undoInTrie(tx, head.number)',
    replace: 'if (trieKeys === undefined) void 0',
    caughtBy: ['bug', 'P2'],
    scenario: 'tries',
  },
  {
    name: 'undoing a new trie reference does not remove it',
    file: 'src/store/trie/block-trie.ts',
    find: 'for (const [nibble, before] of referencesOf(entry)) branch[nibble] = before',
    replace: 'for (const [nibble, before] of referencesOf(entry)) branch[nibble] = before ?? branch[nibble]',
    caughtBy: ['bug', 'P2'],
    scenario: 'tries',
  },
  {
    name: 'an undone storage root keeps its reference',
    file: 'src/store/trie/block-trie.ts',
    find: "else tx.put('trie', key, before)",
    replace: "else if (key.length < 20) tx.put('trie', key, before)",
    caughtBy: ['bug', 'P2'],
    scenario: 'tries',
  },
  {
    name: 'one block in four does not update existing trie rows',
    file: 'src/store/trie/block-trie.ts',
    find: `    ...rowsWithoutHistory(tx),
    changed:`,
    replace: `    ...rowsWithoutHistory(tx),
    put: (key, row) => {
      if (number % 4 !== 2 || tx.get('trie', key) === undefined) tx.put('trie', key, row)
    },
    changed:`,
    caughtBy: ['bug', 'P2'],
    scenario: 'tries',
  },
  {
    name: 'deleted trie rows stay in the store',
    file: 'src/store/trie/block-trie.ts',
    find: `    ...rowsWithoutHistory(tx),
    changed:`,
    replace: `    ...rowsWithoutHistory(tx),
    remove: () => {},
    changed:`,
    caughtBy: ['bug', 'P2', 'P5'],
    scenario: 'tries',
  },
  {
    name: 'one block in eight writes no trie history',
    file: 'src/store/trie/block-trie.ts',
    find: 'changeSet.write(tx, number)',
    replace: 'if (number % 8 !== 3) changeSet.write(tx, number)',
    caughtBy: ['bug', 'P2'],
    scenario: 'tries',
  },
  {
    name: 'the trie of an old block is read from the head',
    file: 'src/store/trie/proofs.ts',
    find: 'if (position.number === position.head) return trieReader(tx)',
    replace: 'if (position.number <= position.head) return trieReader(tx)',
    caughtBy: ['bug', 'P2'],
    scenario: 'tries',
  },
  {
    name: 'a side-chain trie lacks the newest block of its branch',
    file: 'src/store/branch-snapshot.ts',
    find: 'return trieOf(below, frames.slice(0, number - from + 1), pace)',
    replace: 'return trieOf(below, frames.slice(0, number - from), pace)',
    caughtBy: ['P2', 'bug'],
    scenario: 'tries',
  },
  {
    name: 'one more block of trie history is pruned than reported',
    file: 'src/store/history/pruning.ts',
    find: "'trieChanges', status.historyFrom)",
    replace: "'trieChanges', status.historyFrom + 1)",
    caughtBy: ['P2', 'bug'],
    scenario: 'tries',
  },
  {
    name: 'undoing a block deletes its keys from a partial-state store',
    file: 'src/store/diff-layers/undo-delta.ts',
    find: 'if (valueBeforeLayers(older, tagged) === undefined)\n        tx.insert(',
    replace: 'tx.remove(',
    caughtBy: ['P1', 'bug'],
    scenario: 'attached',
  },
  {
    name: 'the value before a block is read from the values after it',
    file: 'src/store/diff-layers/apply-delta.ts',
    find: 'slotRow({ values: previous.slotValues }, i)',
    replace: 'slotRow(slots, i)',
    caughtBy: ['P1', 'P5', 'bug'],
    scenario: 'attached',
  },
  {
    name: 'missing state is fetched at a block that this replica has not applied',
    file: 'src/replica/rpc/state-fetch/state-fetcher.ts',
    find: `    const proof = await request('eth_getProof', [address, slotList, at])
      if (proof === undefined) return false
      const { found, codeHash } = provenAccount(proof, { stateRoot, address, slots: slotList })`,
    replace: `    const proof = await request('eth_getProof', [address, slotList, 'latest'])
    if (proof === undefined || stateRoot.length === 0) return false
    const top = keccak256(fromHex((proof as { accountProof: Hex[] }).accountProof[0] as Hex))
    const { found, codeHash } = provenAccount(proof, { stateRoot: top, address, slots: slotList })`,
    caughtBy: ['P1'],
    scenario: 'attached',
  },
  {
    name: "a call for a client is not pinned to the request's block",
    file: 'src/replica/rpc/call/forwarded-request.ts',
    find: 'return hash === undefined ? quantityText(number) : { blockHash: hash }',
    replace: "return hash === undefined ? quantityText(number) : 'latest'",
    caughtBy: ['P1', 'P2'],
    scenario: 'attached',
  },
  {
    name: 'base state that was stored for another feed is used',
    file: 'src/store/base-state/base.ts',
    find: 'return nameIn(tx) === nameOf(first) ? bind(tx) : bindEmpty(tx)',
    replace: "return nameIn(tx) === '' ? bindEmpty(tx) : bind(tx)",
    caughtBy: ['P1'],
    scenario: 'attached',
  },
  {
    name: 'a store keeps its old state when the feed resumes after a gap',
    file: 'src/store/initialise.ts',
    find: "  emptyTables(kv, 'meta')",
    replace: '',
    caughtBy: ['P1', 'P5', 'bug'],
    scenario: 'attached',
  },
  {
    name: 'subscribers are notified again of the common ancestor of a reorg',
    file: 'src/rpc/subscriptions/machine/served-move.ts',
    find: '...added.map(',
    replace: '...(removed.length > 0 ? [join, ...added] : added).map(',
    caughtBy: ['P5'],
    scenario: 'reorgs',
  },
  {
    // This combines two bugs, because a read at the served head would not find the block. The head tracker
    // also receives each status 30 ms late, which is not a bug but widens the window.
    name: 'subscribers follow the fastest replica instead of the served head',
    file: 'src/gateway/gateway.ts',
    find: 'const events = createChainEvents({ request: createReader(true), clock, log, metrics: eventMetrics }, scope)',
    replace: `let newest = -1, isOpen = false
      const { take } = head
      head.take = (input) => clock.after(30, () => take(input))
      const readFastest = async (body, signal) => {
        await clock.sleep(1) // the status follows its move
        const link = links.all('replica').find((link) => link.lastStatus()?.status.head?.position >= newest)
        return (await link?.request({ head: link.lastStatus().status.head, body, deadlineMs: 1000 }, { signal }))?.response
      }
      const early = createChainEvents({ request: readFastest, clock, log, metrics: eventMetrics }, scope)
      const served = (at) => at.position > newest && ((newest = at.position), early.served(at))
      const learn = ({ position, change }) => {
        early.addMove({ position, change })
        if (isOpen) served({ position, head: change.added.at(-1) ?? change.join })
      }
      const events = { ...early, served, addMove: learn, open: (...of) => ((isOpen = true), early.open(...of)) }`,
    caughtBy: ['P3'],
    scenario: 'reorgs',
  },
  {
    name: 'subscribers are notified of each head twice',
    file: 'src/rpc/subscriptions/machine/subscriptions.ts',
    find: 'for (const block of heads)',
    replace: 'for (const block of [...heads, ...heads.slice(-1)])',
    caughtBy: ['P5'],
    scenario: 'reorgs',
  },
  {
    name: 'subscribers miss the new head after a reorg',
    file: 'src/rpc/subscriptions/machine/subscriptions.ts',
    find: 'for (const block of heads)',
    replace: 'for (const block of moved.change.removed.length > 0 ? [] : heads)',
    caughtBy: ['P5'],
    scenario: 'reorgs',
  },
  {
    name: 'subscribers are not notified of removed logs',
    file: 'src/rpc/subscriptions/machine/served-move.ts',
    find: 'removed.toReversed()',
    replace: 'removed.slice(0, 0)',
    caughtBy: ['P5'],
    scenario: 'reorgs',
  },
  {
    name: 'subscribers miss the logs of blocks that the served head skipped',
    file: 'src/rpc/subscriptions/machine/served-move.ts',
    find: '...added.map(',
    replace: '...added.slice(-1).map(',
    caughtBy: ['P5'],
    scenario: 'reorgs',
  },
]
