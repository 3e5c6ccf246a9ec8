//! Functions: libraries that come and go, and what they call.
//!
//! Each library has one function, since redis-server lists them in any order. `␤` ends a line of its code.

pub(super) const FUNCTIONS: &[&str] = &[
    "FUNCTION LOAD [ REPLACE ] #!lua␣name=a␤redis.register_function('get',function(k,v)return(redis.call('GET',k[1]))end)",
    "FUNCTION LOAD [ REPLACE ] #!lua␣name=b␤redis.register_function('put',function(k,v)return(redis.call('SET',k[1],v[1]))end)",
    "FUNCTION LOAD REPLACE #!lua␣name=b␤redis.register_function('put',function(k,v)return(redis.pcall('APPEND',k[1],v[1]))end)",
    "FUNCTION LOAD [ REPLACE ] #!lua␣name=c␤redis.register_function('put',function(k,v)return␣1␣end)",
    "FUNCTION LOAD REPLACE #!lua␣name=d␤redis.register_function{function_name='len',description='reads',flags={'no-writes','allow-oom'},\
        callback=function(k,v)return(redis.call('STRLEN',k[1]))end}",
    "FUNCTION LOAD REPLACE #!lua␣name=e␤redis.register_function{function_name='sly',flags={'no-writes'},\
        callback=function(k,v)return(redis.call('DEL',k[1]))end}",
    "FUNCTION LOAD REPLACE #!lua␣name=f␤redis.register_function('words',function(k,v)return{#k,#v,k,v}end)",
    "FUNCTION LOAD REPLACE #!lua␣name=g␤redis.register_function('fail',function(k,v)error(v[1])end)",
    "FUNCTION LOAD #!lua␣name=h␤redis.register_function('f',1)",
    "FUNCTION LOAD #!lua␣name=h␤redis.call('GET','k')",
    "FUNCTION LOAD #!lua␣name=h␤syntax(",
    "FUNCTION LOAD #!lua␣name=h",
    "FUNCTION LOAD #!js␣name=h␤",
    "FUNCTION LOAD %v",
    "FUNCTION LOAD %z #!lua␣name=h␤",
    "FCALL get 1 %k",
    "FCALL get 1 %k",
    "FCALL GET 1 %k",
    "FCALL put 1 %k %v",
    "FCALL put 1 %k %v",
    "FCALL len 1 %k",
    "FCALL sly 1 %k",
    "FCALL words 2 %k %k { %v }",
    // No line ends: Redis writes them into the line of the error.
    "FCALL fail 0 oops|ERR~x|1.5",
    "FCALL_RO get 1 %k",
    "FCALL_RO len 1 %k",
    "FCALL nosuch|get %n %k",
    "FCALL get %z",
    "FUNCTION DELETE a|b|c|nosuch",
    "FUNCTION LIST [ LIBRARYNAME *|a|[b-d]|%p ] [ WITHCODE ]",
    "FUNCTION LIST %z",
    "FUNCTION STATS",
    "FUNCTION DUMP",
    "FUNCTION RESTORE %v [ FLUSH|APPEND|REPLACE|%z ]",
    "FUNCTION FLUSH SYNC|ASYNC|%z",
    "FUNCTION KILL",
    "FUNCTION %z",
    "GET %k",
    "SET %k %v",
];
