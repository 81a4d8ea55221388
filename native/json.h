/*
 * Finds values in JSON text that another program wrote. It does not validate the text, but never reads beyond its end.
 *
 * A value is a pointer to its first character. NULL stands for a value that is absent or null, and every function
 * accepts it. Returned strings are never freed, because the program ends after one call.
 */

#include <stdbool.h>

typedef const char *json;

json json_root(const char *text);
/* These walk through the items of an array, or the keys of an object. They skip items that are null. */
json json_first(json container);
json json_next(json item);
json json_value(json key);
/* Of several members with this key, the last counts, as it does for the agent. */
json json_member(json object, const char *key);

bool json_is_true(json value);
/* Returns the value as it was written, or `fallback`. */
const char *json_source(json value, const char *fallback);
/* Returns a string without its quotes but with its escapes, so it fits into other JSON. Empty for other values. */
const char *json_text(json value);
