/** Describes the fields of a JSON object: names, types and meanings. */

export interface JsonShape {
  readonly name: string
  readonly fields: readonly JsonField[]
}

export interface JsonField {
  readonly name: string
  /** The type as shown in the docs, such as `string` or `number or list`. */
  readonly type: string
  /** True if the field is a list of `type`. */
  readonly isList: boolean
  readonly isNullable: boolean
  /** The field may be missing. */
  readonly isOptional: boolean
  readonly description: string
  /** The nested fields, if this field holds an object or a list of objects. */
  readonly shape?: JsonShape
}

/**
 * Returns the differences between `value` and its documented `shape`. Also collects in `seen` the documented fields
 * that `value` contains.
 */
export function findShapeMismatches(
  shape: JsonShape,
  value: unknown,
  seen: Set<JsonField>,
  parentPath = '',
): string[] {
  if (typeof value !== 'object' || value === null) return [`${parentPath} is not an object`]
  const names = new Set(shape.fields.map(({ name }) => name))
  const unknown = Object.keys(value).filter((name) => !names.has(name))
  return [
    ...unknown.map((name) => `${parentPath}.${name} is not documented`),
    ...shape.fields.flatMap((field) => {
      const path = `${parentPath}.${field.name}`
      const fieldValue: unknown = Reflect.get(value, field.name)
      if (fieldValue === undefined) return field.isOptional ? [] : [`${path} is missing`]
      seen.add(field)
      if (fieldValue === null) return field.isNullable ? [] : [`${path} is null`]
      if (field.isList !== Array.isArray(fieldValue) && !field.type.includes('list')) {
        return [`${path} is ${field.isList ? 'no' : 'a'} list`]
      }
      const each: readonly unknown[] =
        field.isList && Array.isArray(fieldValue) ? fieldValue : [fieldValue]
      return each.flatMap((one) => {
        if (field.shape) return findShapeMismatches(field.shape, one, seen, path)
        const type = Array.isArray(one) ? 'list' : typeof one
        return field.type.includes(type) ? [] : [`${path} is a ${type}, not ${field.type}`]
      })
    }),
  ]
}

/** Returns every field of `shape`, including nested ones. */
export function* fieldsIn(shape: JsonShape): Generator<JsonField> {
  for (const field of shape.fields) {
    yield field
    if (field.shape) yield* fieldsIn(field.shape)
  }
}
