//! Commands and options that only Valkey has, and a few others that give them data.
//!
//! Where both servers have a command, errors are Redis's. So shapes name only the mistakes of Valkey's own.

pub(super) const VALKEY: &[&str] = &[
    "SET %k a|b|1|%v",
    "SET %k a|b|1 IFEQ a|b|1|%v [ GET ] [ EX~100|KEEPTTL ]",
    "GET %k",
    "DEL %k",
    "DELIFEQ %k a|b|1|%v",
    "DELIFEQ %k [ a b ]",
    "BITCOUNT %k -40|-2|-1|0|1|2|40",
    "HSETEX %k NX|XX [ FNX|FXX ] [ EX~100|PXAT~4102444800123 ] FIELDS 2 a|b %v c|d %v",
    "HTTL %k FIELDS 2 a|b c|d",
    "ZSCAN %k 0 [ MATCH %p ] NOSCORES [ COUNT %n ]",
    "GEOADD %k { %G %f }",
    "GEOADD %k { %G %f }",
    "GEOSEARCH %k BYPOLYGON 3 %G %G %G ASC|DESC [ COUNT %n ] [ WITHCOORD ] [ WITHDIST ] [ WITHHASH ]",
    "GEOSEARCH %k BYPOLYGON 5 %G %G %G %G %G ASC WITHDIST",
    "GEOSEARCH %k ASC BYPOLYGON %n %G %G %G|181~0|x~1 [ BYRADIUS~1~m|BYBOX~1~1~m|FROMLONLAT~0~0|FROMMEMBER~a ]",
    "GEOSEARCH %k BYRADIUS~1~m|BYBOX~1~1~m|FROMLONLAT~0~0 BYPOLYGON 3 %G %G %G",
    "GEOSEARCHSTORE %k %k BYPOLYGON 4 %G %G %G %G [ COUNT %n ]",
    "SCRIPT LOAD return␣1",
    "SCRIPT SHOW e0e1f9fabfc9d4800c877a703b823ac0578ff8db|%f",
];
