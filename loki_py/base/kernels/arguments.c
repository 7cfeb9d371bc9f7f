/* Where sandbox.py puts the structure that it calls a kernel with. */
#include "bytes.h"

enum { ARGUMENTS_MAX = 64 };

u32 arguments[ARGUMENTS_MAX];
