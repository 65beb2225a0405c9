/** The lint rules that oxlint does not have, as a plugin with ESLint's interface. */

/** The parts of an ESTree node that the rules read. */
interface Node {
  readonly type: string
  readonly elements?: readonly (Node | null)[]
  /** The operand of `as` or `satisfies`, or the content of a statement. */
  readonly expression?: Node
  readonly callee?: Node
  readonly object?: Node
  readonly property?: Node
  readonly name?: string
}

interface Declarator extends Node {
  readonly id: Node
  readonly init: Node | null
}

interface Context {
  report(problem: { readonly node: Node; readonly message: string }): void
}

/** Rejects `const [a, b] = [x, y]`. A literal with a spread is allowed, because its positions are not known. */
const noTupleDeclaration = {
  create: (context: Context) => ({
    VariableDeclarator(node: Declarator): void {
      const names = node.id.elements?.filter((element) => element !== null) ?? []
      if (names.length < 2) return

      const value = node.init?.expression ?? node.init
      if (value?.type !== 'ArrayExpression') return
      if (value.elements?.some((element) => element?.type === 'SpreadElement')) return

      context.report({ node, message: 'Declare one value on a line.' })
    },
  }),
}

/** Rejects `fc.assert(…)` as a statement. The test would end before its property ran, and tests may have floating promises. */
const awaitProperty = {
  create: (context: Context) => ({
    ExpressionStatement(node: Node): void {
      const callee = node.expression?.callee
      if (callee?.object?.name !== 'fc' || callee.property?.name !== 'assert') return

      context.report({ node, message: 'Await fc.assert, or return it.' })
    },
  }),
}

export default {
  meta: { name: 'drover' },
  rules: { 'await-property': awaitProperty, 'no-tuple-declaration': noTupleDeclaration },
}
