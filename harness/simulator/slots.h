/* Lets compiled code read the fields of ops and states as fast as Python's own interpreter does.
 *
 * mypyc knows the layout of its own classes alone.  A field of a msgspec Struct it looks up by name each time, which
 * took a sixth of `onethrone check`.  Here each place in the code remembers where it found its field, for as long as
 * the class has the same version: the idea of PEP 659.  Whatever is not a filled slot is left to Python.
 */
#include <Python.h>
#include <structmember.h>

typedef struct {
    unsigned int version; /* of the class; no two classes share one, a change renews it, and 0 is none */
    int offset;           /* of the slot in an object; 0 if the attribute is not a slot */
    PyObject *name;
} Slot;

static void __attribute__((noinline, unused)) find_slot(Slot *slot, PyTypeObject *type, PyObject *name) {
    slot->offset = 0;
    if (type->tp_getattro != PyObject_GenericGetAttr || !PyUnicode_CheckExact(name))
        return;
    PyObject *found = _PyType_Lookup(type, name);
    slot->version = type->tp_version_tag;
    Py_XSETREF(slot->name, Py_NewRef(name));
    if (slot->version && found && Py_IS_TYPE(found, &PyMemberDescr_Type) && PyType_IsSubtype(type, PyDescr_TYPE(found))) {
        PyMemberDef *member = ((PyMemberDescrObject *)found)->d_member;
        if (member->type == T_OBJECT_EX)
            slot->offset = member->offset;
    }
}

static __attribute__((noinline, unused)) PyObject *read_slot(Slot *slot, PyObject *object, PyObject *name) {
    if (slot->version != Py_TYPE(object)->tp_version_tag || slot->name != name)
        find_slot(slot, Py_TYPE(object), name);
    PyObject *value = slot->offset ? *(PyObject **)((char *)object + slot->offset) : NULL;
    return value ? Py_NewRef(value) : PyObject_GetAttr(object, name);
}

#ifndef Py_GIL_DISABLED
#define PyObject_GetAttr(object, name) ({ static Slot slot; read_slot(&slot, object, name); })
#endif
